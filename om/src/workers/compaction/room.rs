//! Decides whether the cluster has room for a conversion (docs/adr/0047).
//!
//! A conversion writes its copy long before the source is deleted, and some sources stay. So it advances in steps that are
//! small beside the free space, and a step that takes more than it frees must leave room for the writers.

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::BlockId;
use ozone_common::units::rounded_size;
use ozone_model::Redundancy;
use ozone_proto::hdds::block::Purpose;
use ozone_proto::namespace::{StatFsResponse, Urgency};
use ozone_tables::{BlockRefKey, SparseBlockKey};

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::state::compaction::survey::Verdict;
use crate::state::content::block_usage;
use crate::state::{redundancy, snapshots};
use crate::store::layout_version::Feature;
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

/// The space of the cluster before a step.
pub(super) struct Room {
    /// A failure of SCM becomes that of the step, so that the bucket shows it.
    space: Result<StatFsResponse>,
    /// The bytes of one replica that are about to be deleted.
    reclaimable: u64,
    snapshots_follow: bool,
}

impl Room {
    /// Without `has_surveys`, snapshots never release the blocks that their data has left.
    pub(super) async fn measure(leader: &Leader, has_surveys: bool) -> Result<Self> {
        let totals = leader.read_cached(|rows| block_usage::totals(rows)).await?;
        Ok(Self {
            space: leader.blocks.stat_fs().await,
            reclaimable: leader.space_pressure.reclaimable(&totals, false),
            snapshots_follow: has_surveys && leader.common_layout().has(Feature::Relocation),
        })
    }

    /// Returns the bytes of data for the next step, or `None` while as many have yet to be deleted.
    pub(super) fn step(&self) -> Option<u64> {
        let available = self.space.as_ref().map_or(u64::MAX, |it| it.available);
        let bytes = step_bytes(available);
        (self.reclaimable < bytes).then_some(bytes)
    }

    /// Explains why there is no [`step`](Self::step).
    pub(super) fn wait_reason(&self) -> String {
        format!(
            "the conversion waits until {} of moved and deleted data are freed: see `ozone admin compact --status` and `ozone admin backup list`",
            rounded_size(self.reclaimable)
        )
    }

    /// Returns the purpose for which the copies of `blocks` are allocated. Fails if they would leave too little space.
    pub(super) fn admit(
        self,
        rows: &impl Rows,
        blocks: impl Iterator<Item = BlockId>,
    ) -> Result<Purpose> {
        Estimate::of(rows, blocks, self.snapshots_follow)?.admit(&self.space?)
    }
}

/// Postpones the copies of surveyed blocks that convert data and lack the room. Returns the purpose of the others.
pub(super) async fn admit_verdicts(leader: &Leader, verdicts: &mut [Verdict]) -> Result<Purpose> {
    let converts = |it: &Verdict| it.pieces.iter().any(|piece| piece.wanted.is_some());
    if !verdicts.iter().any(converts) {
        return Ok(Purpose::Rewrite);
    }
    let mut space = leader.blocks.stat_fs().await.unwrap_or_default();
    let step = step_bytes(space.available);
    // A source that only snapshots had stays until its next survey, which follows those of all queued blocks.
    let is_settled = leader.read_cached(move |rows| {
        Ok(block_usage::totals(rows)?.freed < step
            && !tables::SPARSE_BLOCK.any(rows, &SparseBlockKey::in_queue(Urgency::Soon))?)
    });
    let mut credit = if is_settled.await? { step } else { 0 };
    let (mut purpose, mut refusal) = (Purpose::Rewrite, None);
    for verdict in verdicts.iter_mut().filter(|it| converts(it)) {
        let mut estimate = Estimate::of_verdict(verdict);
        // Only one step at a time may count on the space of its sources.
        if credit == 0 && !verdict.is_rewritten {
            estimate.freed = 0;
        }
        match estimate.admit(&space) {
            // The garbage of a staged block must be collected on full disks too.
            Ok(Purpose::Conversion) if verdict.is_rewritten => {}
            Ok(admitted) => purpose = purpose.min(admitted),
            Err(reason) => {
                verdict.pieces.clear();
                verdict.survey.failed = true;
                refusal = Some(reason);
                continue;
            }
        }
        credit = credit.saturating_sub(verdict.survey.needed);
        space.available = space.available.saturating_sub(estimate.taken);
        space.used = space.used.saturating_add(estimate.taken);
    }
    if let Some(reason) = refusal {
        tracing::warn!(%reason, "cannot convert the data of surveyed blocks: will retry");
    }
    Ok(purpose)
}

fn step_bytes(available: u64) -> u64 {
    MIN_STEP_BYTES.max(available / STEP_SHARE)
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
            *copies.entry(piece.wanted.unwrap_or(has)).or_default() += piece.length;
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

    fn admit(self, space: &StatFsResponse) -> Result<Purpose> {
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
        let room = |free, reclaimable| Room {
            space: Ok(space(free)),
            reclaimable,
            snapshots_follow: true,
        };
        assert_eq!(room(8 * GIB, GIB - 1).step(), Some(GIB));
        assert_eq!(room(8 * GIB, GIB).step(), None);
        assert_eq!(room(0, 0).step(), Some(MIN_STEP_BYTES));
    }

    #[test]
    fn only_a_conversion_that_frees_space_uses_the_last_tenth() {
        let admit = |taken, freed, free| Estimate { taken, freed }.admit(&space(free)).ok();
        assert_eq!(admit(3 * GIB, GIB, 13 * GIB), Some(Purpose::Growth));
        assert_eq!(admit(3 * GIB, GIB, 13 * GIB - 1), None);
        assert_eq!(admit(2 * GIB, 3 * GIB, GIB), Some(Purpose::Conversion));
    }
}
