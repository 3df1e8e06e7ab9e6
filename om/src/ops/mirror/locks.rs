//! The object locks of a target follow those of its source (docs/design/snapshots.md).
//!
//! The source can release a legal hold or bypass governance, and so can its mirror. A retention for compliance never
//! shrinks. Neither does any other, in a bucket with a default retention of its own. A round without `has_locks` weakens
//! no lock at all, because its source may not know the locks of the target.

use ozone_proto::namespace::{BucketRow, InodeLock, InodeRow, Moment};
use ozone_proto::settings::RetentionMode;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::StoredInode;
use crate::state::{mirror, object_lock};

/// Whether the operator has given the target a default retention that the source lacks.
pub(super) fn has_own_retention(bucket: &BucketRow) -> bool {
    let carried = bucket.mirror.as_ref().and_then(|it| it.carried.as_ref());
    carried.is_some_and(|it| it.has_own_retention)
}

/// Gives `row` the lock of `source`, if that has one.
pub(super) fn follow(
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
    row: &mut InodeRow,
    source: &InodeRow,
) {
    if let Some(wanted) = source.lock.as_deref()
        && bucket.object_lock.is_some()
    {
        let (own, now) = (row.object_lock(), apply.command.now());
        let round = bucket.mirror.as_ref().and_then(|it| it.pending.as_ref());
        let only_adds = !round.is_some_and(|it| it.has_locks);
        let mut lock = merged(own, *wanted, only_adds || has_own_retention(bucket), now);
        if only_adds && own.legal_hold() {
            lock.legal_hold = own.legal_hold;
        }
        apply.bypasses_governance |= lock != own;
        row.lock = Some(Box::new(lock));
    }
}

/// Like [`follow`], for a stored file. Passes over one with other content, which a round has skipped.
pub(super) fn set(
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
    found: StoredInode,
    source: &InodeRow,
) -> Result<()> {
    let StoredInode { slot, mut row } = found;
    // An import names a version only by its id.
    if !mirror::is_import(bucket) && (row.size, row.mtime_ns) != (source.size, source.mtime_ns) {
        return Ok(());
    }
    if source.object_lock() != InodeLock::default() {
        object_lock::check_lockable(&slot, &row)?;
    }
    follow(apply, bucket, &mut row, source);
    apply.store(&slot, &row)
}

fn merged(own: InodeLock, source: InodeLock, keeps_own: bool, now: Moment) -> InodeLock {
    // The uptime of the source's cluster has no meaning here.
    let until = source.until.map(|Moment { wall_ms, .. }| {
        own.until
            .filter(|it| it.wall_ms == wall_ms)
            .unwrap_or(now.advanced_to(wall_ms))
    });
    let wanted = InodeLock { until, ..source };
    let is_fixed = keeps_own || own.mode() == RetentionMode::Compliance;
    match (
        own.retained_until(now).filter(|_| is_fixed),
        wanted.retained_until(now),
    ) {
        (None, _) => wanted,
        (Some(_), None) => InodeLock {
            legal_hold: source.legal_hold,
            ..own
        },
        (Some(end), Some(other)) => InodeLock {
            mode: own.mode.max(source.mode),
            until: Some(end.latest(other)),
            ..wanted
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_governance_that_came_from_the_source_can_shrink() {
        use RetentionMode::{Compliance, Governance};
        let now = Moment {
            wall_ms: 100,
            uptime_ms: 10,
        };
        let lock = |mode: RetentionMode, wall_ms, uptime_ms| InodeLock {
            mode: mode.into(),
            until: Some(Moment { wall_ms, uptime_ms }),
            legal_hold: None,
        };
        let (none, shorter) = (InodeLock::default(), lock(Governance, 150, 9999));
        let (governed, fixed) = (lock(Governance, 200, 110), lock(Compliance, 200, 110));
        assert_eq!(
            merged(governed, shorter, false, now),
            lock(Governance, 150, 60)
        );
        assert_eq!(merged(governed, none, false, now), none);
        for source in [none, shorter] {
            assert_eq!(merged(governed, source, true, now), governed);
            assert_eq!(merged(fixed, source, false, now), fixed);
        }
    }
}
