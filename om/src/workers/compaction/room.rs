//! Decides whether the cluster has room for a conversion (docs/design/repair.md).
//!
//! A conversion writes its copy long before the source is deleted, and some sources stay. So it advances in steps that are
//! small beside the free space, and a step that takes more than it frees must leave room for the writers.

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::BlockId;
use ozone_common::units::rounded_size;
use ozone_model::Redundancy;
use ozone_om_schema::{BlockRefKey, SparseBlockKey};
use ozone_proto::hdds::block::Purpose;
use ozone_proto::namespace::{StatFsResponse, Urgency};

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::state::compaction::survey::Verdict;
use crate::state::content::block_usage;
use crate::state::{redundancy, snapshots};
use crate::store::rows::Rows;
use crate::tables;

/// A step converts data of this fraction (1/n) of the free space.
const STEP_SHARE: u64 = 8;
/// The least size of a step. It fits into the reserve of full datanodes.
const MIN_STEP_BYTES: u64 = 16 << 20;
/// A conversion that takes space leaves this fraction (1/n) of the cluster free.
const FREE_SHARE: u64 = 10;
/// The references to one block on which an estimate rests.
const MAX_REFERENCES: usize = 16_384;

/// The space of the cluster during a step.
pub(super) struct Room {
    space: StatFsResponse,
    /// A failure of SCM becomes that of the step, so that the bucket shows it.
    failure: Option<OmError>,
    /// The bytes of data in the step.
    step: u64,
    /// The bytes of data whose copies may still count on the space of their sources. Only one step at a time has any.
    credit: u64,
}

impl Room {
    /// `reclaimable` are the bytes of one replica that are about to be deleted.
    pub(super) fn new(space: Result<StatFsResponse>, reclaimable: u64) -> Self {
        let available = space.as_ref().map_or(u64::MAX, |it| it.available);
        let step = MIN_STEP_BYTES.max(available / STEP_SHARE);
        Self {
            space: space.as_ref().copied().unwrap_or_default(),
            failure: space.err(),
            step,
            credit: if reclaimable < step { step } else { 0 },
        }
    }

    pub(super) fn step(&self) -> u64 {
        self.step
    }

    /// Whether the data of a whole step has yet to be deleted.
    pub(super) fn awaits_deletions(&self) -> bool {
        self.credit == 0
    }

    /// Books the copies of `bytes` of data, and returns the purpose of their allocation. Fails if they would leave too
    /// little space. Copies that collect garbage need no credit, because they must proceed on full disks too.
    pub(super) fn admit(
        &mut self,
        mut estimate: Estimate,
        bytes: u64,
        collects_garbage: bool,
    ) -> Result<Purpose> {
        if let Some(failure) = self.failure.take() {
            self.credit = 0;
            return Err(failure);
        }
        if self.awaits_deletions() && !collects_garbage {
            estimate.freed = 0;
        }
        let purpose = match estimate.purpose(&self.space)? {
            Purpose::Conversion if collects_garbage => Purpose::Rewrite,
            other => other,
        };
        self.credit = self.credit.saturating_sub(bytes);
        self.space.available = self.space.available.saturating_sub(estimate.taken);
        self.space.used = self.space.used.saturating_add(estimate.taken);
        Ok(purpose)
    }
}

/// Explains why a conversion [awaits deletions](Room::awaits_deletions).
pub(super) fn wait_reason(reclaimable: u64) -> String {
    format!(
        "the conversion waits until {} of moved and deleted data are freed: see `ozone admin compact --status` and `ozone admin backup list`",
        rounded_size(reclaimable)
    )
}

/// Postpones the copies of surveyed blocks that convert data and lack the room. Returns the purpose of the others.
pub(super) async fn postpone_excess(leader: &Leader, verdicts: &mut [Verdict]) -> Result<Purpose> {
    let converts = |it: &Verdict| it.pieces.iter().any(|piece| piece.wanted.is_some());
    if !verdicts.iter().any(converts) {
        return Ok(Purpose::Rewrite);
    }
    let reclaimable = leader.read_cached(|rows| {
        // A source that only snapshots had is not counted until its next survey, which follows those of all queued blocks.
        if tables::SPARSE_BLOCK.any(rows, &SparseBlockKey::in_queue(Urgency::Soon))? {
            return Ok(u64::MAX);
        }
        Ok(block_usage::totals(rows)?.freed)
    });
    let reclaimable = reclaimable.await?;
    let mut room = Room::new(leader.blocks.stat_fs().await, reclaimable);
    let (mut purpose, mut refusal) = (Purpose::Rewrite, None);
    for verdict in verdicts.iter_mut().filter(|it| converts(it)) {
        let estimate = Estimate::of_verdict(verdict);
        match room.admit(estimate, verdict.survey.needed, verdict.is_rewritten) {
            Ok(admitted) => purpose = purpose.min(admitted),
            Err(reason) => {
                verdict.pieces.clear();
                verdict.survey.failed = true;
                refusal.get_or_insert(reason);
            }
        }
    }
    if let Some(reason) = refusal {
        tracing::warn!(%reason, "cannot convert the data of surveyed blocks: will retry");
    }
    Ok(purpose)
}

/// The effect of a conversion, in bytes on all datanodes together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Estimate {
    /// The size of the copies.
    pub taken: u64,
    /// The size of the sources that no file or snapshot needs afterwards.
    pub freed: u64,
}

impl Estimate {
    /// Estimates the conversion of `blocks`. Unless `snapshots_follow`, a snapshot keeps the old blocks.
    pub fn of(
        rows: &impl Rows,
        blocks: impl Iterator<Item = BlockId>,
        snapshots_follow: bool,
    ) -> Result<Self> {
        let mut estimate = Self::default();
        for block in blocks {
            estimate.add(rows, block, snapshots_follow)?;
        }
        Ok(estimate)
    }

    fn of_verdict(verdict: &Verdict) -> Self {
        let row = verdict.survey.seen.unwrap_or_default();
        let (has, mut copies) = (
            Redundancy::of_row(row.replication),
            BTreeMap::<_, u64>::new(),
        );
        for piece in &verdict.pieces {
            *copies
                .entry(piece.wanted.map_or(has, |it| it.redundancy))
                .or_default() += piece.length;
        }
        let size =
            |(to, bytes): (Redundancy, u64)| to.stored_bytes(bytes.min(verdict.survey.needed));
        Self {
            taken: copies.into_iter().map(size).sum(),
            freed: has.stored_bytes(block_usage::stored(&row)),
        }
    }

    fn add(&mut self, rows: &impl Rows, block: BlockId, snapshots_follow: bool) -> Result<()> {
        let references =
            tables::BLOCK_REF.scan(rows, &BlockRefKey::of_block(block), MAX_REFERENCES)?;
        let (mut copies, mut buckets) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
        let mut stays = false;
        for (key, reference) in references.iter().filter(|(key, _)| key.birth.is_none()) {
            let Some(wanted) = redundancy::named(reference.wanted) else {
                stays = true;
                continue;
            };
            let bytes = copies.entry(wanted).or_default();
            *bytes = bytes.saturating_add(reference.bytes);
            if snapshots_follow && wanted != Redundancy::ONE {
                buckets.insert(key.file.bucket);
            } else if !stays {
                stays = snapshots::newest_before(rows, key.file.bucket, u64::MAX)?
                    > Some(reference.birth);
            }
        }
        stays |= references
            .iter()
            .any(|(key, _)| key.birth.is_some() && !buckets.contains(&key.file.bucket));

        let row = block_usage::find(rows, block)?.unwrap_or_default();
        let stored = block_usage::stored(&row);
        for (wanted, bytes) in copies {
            // Shared bytes are copied once. A block of an older layout may have no length yet.
            let bytes = if stored == 0 {
                bytes
            } else {
                stored.min(bytes.saturating_add(row.pinned))
            };
            self.taken = self.taken.saturating_add(wanted.stored_bytes(bytes));
        }
        if !stays {
            self.freed += Redundancy::of_row(row.replication).stored_bytes(stored);
        }
        Ok(())
    }

    fn purpose(self, space: &StatFsResponse) -> Result<Purpose> {
        if self.taken <= self.freed {
            return Ok(Purpose::Conversion);
        }
        let kept = space.used.saturating_add(space.available) / FREE_SHARE;
        if self.taken.saturating_add(kept) <= space.available {
            return Ok(Purpose::Growth);
        }
        Err(OmError::Scm(format!(
            "the conversion needs {} for its next step and leaves {} to writers, but only {} are free: add disks, or delete data",
            rounded_size(self.taken),
            rounded_size(kept),
            rounded_size(space.available)
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn space(available: u64) -> StatFsResponse {
        StatFsResponse {
            used: 100 * GIB - available,
            available,
            ..Default::default()
        }
    }

    #[test]
    fn a_step_waits_for_the_space_of_the_last_one() {
        let step = |free, reclaimable| {
            let room = Room::new(Ok(space(free)), reclaimable);
            (!room.awaits_deletions()).then_some(room.step())
        };
        assert_eq!(step(8 * GIB, GIB - 1), Some(GIB));
        assert_eq!(step(8 * GIB, GIB), None);
        assert_eq!(step(0, 0), Some(MIN_STEP_BYTES));
    }

    #[test]
    fn beyond_one_step_only_the_collection_of_garbage_counts_on_its_sources() {
        let (taken, freed) = (2 * GIB, 3 * GIB);
        let mut room = Room::new(Ok(space(8 * GIB)), 0);
        let admitted =
            [false, false, true].map(|it| room.admit(Estimate { taken, freed }, GIB, it).ok());
        assert_eq!(
            admitted,
            [Some(Purpose::Conversion), None, Some(Purpose::Rewrite)]
        );
    }

    #[test]
    fn repairs_whose_sources_stay_proceed_until_a_tenth_is_free() {
        let (taken, freed) = (3 * GIB, GIB);
        let mut room = Room::new(Ok(space(15 * GIB)), 50 * GIB);
        let admitted = [(); 2].map(|()| room.admit(Estimate { taken, freed }, GIB, false).ok());
        assert_eq!(admitted, [Some(Purpose::Growth), None]);
    }

    #[test]
    fn only_a_conversion_that_frees_space_uses_the_last_tenth() {
        let admit = |taken, freed, free| Estimate { taken, freed }.purpose(&space(free)).ok();
        assert_eq!(admit(3 * GIB, GIB, 13 * GIB), Some(Purpose::Growth));
        assert_eq!(admit(3 * GIB, GIB, 13 * GIB - 1), None);
        assert_eq!(admit(2 * GIB, 3 * GIB, GIB), Some(Purpose::Conversion));
    }
}
