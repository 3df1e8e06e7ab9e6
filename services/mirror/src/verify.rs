//! `ozone mirror verify`: reads the last complete round of a target, and finds the files that a repair must send.

use std::collections::HashSet;
use std::sync::Arc;

use futures::TryStreamExt;
use ozone_client::proto::{InodeRow, MirrorRound};
use serde_json::json;

use crate::bucket::Bucket;
use crate::compare::{self, Verdict};
use crate::error::{MirrorError, Result};
use crate::join::Pair;
use crate::meter::{Meter, Render, print};
use crate::receiver::Fence;
use crate::recovery::release;
use crate::source::{Round, row_of};
use crate::target::id_of;

/// Files that are compared at a time.
const FILES: usize = 8;
const LOCKED: &str = "is locked at the target: each repair only adds a copy with another version id. \
    Repeat the repair once the lock has ended";

/// The result of a verification.
#[derive(Debug, Default)]
pub struct Findings {
    pub(crate) snapshot: String,
    /// The source's object ids of the entries that the target lacks, or cannot serve.
    pub(crate) damaged: HashSet<u64>,
    /// Files that the source cannot serve, so that their copies were not compared.
    pub unverified: u64,
    /// Damaged versions that a lock keeps. A repair can only add a copy with another id.
    pub locked: u64,
    /// Pages of a store's index that have lost a copy.
    pub(crate) damaged_pages: u64,
    /// A page has lost all its copies, so `damaged` is incomplete.
    pub(crate) is_index_lost: bool,
}

impl Findings {
    /// Returns the number of problems that a repair can solve.
    pub fn repairable(&self) -> u64 {
        self.damaged.len() as u64 + self.damaged_pages + u64::from(self.is_index_lost)
    }

    /// Prints the counts.
    pub fn report(&self, render: Render) -> Result<()> {
        print(
            render,
            &json!({
                "snapshot": self.snapshot,
                "damaged": self.damaged.len(),
                "damagedPages": self.damaged_pages + u64::from(self.is_index_lost),
                "unverified": self.unverified,
            }),
        )
    }
}

/// Compares the last complete round at both ends. A hold keeps its snapshots from a running mirror.
pub(crate) async fn buckets(
    source: &Bucket,
    target: &Bucket,
    meter: &Arc<Meter>,
) -> Result<Findings> {
    let (fence, identity) = (Fence::read(target).await?, source.identity().await?);
    let round = fence.intact_round().await?;
    if fence.existing()?.source != identity
        || !source
            .has_snapshot(&round.snapshot, &round.source_id)
            .await?
    {
        return Err(MirrorError::Refused(format!(
            "{source} lacks the snapshot {} of {target}: name the source of that mirror, or run the mirror first",
            round.snapshot
        )));
    }
    let hold = format!(
        "mirror-verify:{}",
        id_of([&identity, &target.identity().await?])
    );
    let findings = hold_and_compare([source, target], round, &hold, meter).await;
    for bucket in [source, target] {
        release(bucket, target, &hold).await?;
    }
    findings
}

async fn hold_and_compare(
    ends: [&Bucket; 2],
    round: MirrorRound,
    hold: &str,
    meter: &Arc<Meter>,
) -> Result<Findings> {
    for bucket in ends {
        bucket
            .client
            .objects()
            .hold_snapshot(bucket.name(), &round.snapshot, hold, None)
            .await?;
    }
    let [source, target] = ends.map(|it| Round::new(it, None, round.clone(), meter.clone()));
    let mut findings = Findings {
        snapshot: round.snapshot,
        ..Findings::default()
    };
    let mut verdicts = compare::pairs(&source, &target)
        .map_ok(|pair| judge(ends, pair, meter))
        .try_buffer_unordered(FILES);
    while let Some(([original, copy], verdict)) = verdicts.try_next().await? {
        // A target may keep versions that the source has deleted.
        let Some((entry, row)) = original.as_ref().zip(row_of(original.as_ref())) else {
            continue;
        };
        meter.count_entries(1);
        let problem = match verdict {
            Verdict::Equal => continue,
            Verdict::Unreadable(0, error) => {
                meter.name(&entry.path, format!("is unreadable at the source: {error}"));
                findings.unverified += 1;
                continue;
            }
            Verdict::Unreadable(_, error) => format!("is unreadable at the target: {error}"),
            Verdict::Different if copy.is_none() => "is missing at the target".to_owned(),
            Verdict::Different => "differs at the target".to_owned(),
        };
        meter.name(&entry.path, problem);
        findings.damaged.insert(row.object_id);
        if row_of(copy.as_ref()).is_some_and(|it| is_locked_version(it, row)) {
            meter.name(&entry.path, LOCKED);
            findings.locked += 1;
        }
    }
    Ok(findings)
}

/// Whether `copy` is the version `row`, and the target's OM would refuse to replace it.
fn is_locked_version(copy: &InodeRow, row: &InodeRow) -> bool {
    let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    let lock = copy.object_lock();
    copy.object_version.is_some()
        && copy.version_id() == row.version_id()
        && (lock.legal_hold() || lock.until.is_some_and(|it| it.wall_ms > now_ms))
}

async fn judge(
    [source, target]: [&Bucket; 2],
    pair: Pair,
    meter: &Meter,
) -> Result<(Pair, Verdict)> {
    let verdict = match &pair {
        [Some(original), Some(copy)] => {
            compare::content([(source, original), (target, copy)], false, meter).await?
        }
        _ => Verdict::Different,
    };
    Ok((pair, verdict))
}
