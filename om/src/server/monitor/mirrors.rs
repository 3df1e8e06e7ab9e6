//! The mirrors that lag or skip files. A mirror is known by the names of its snapshots, which outlast a released hold.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_kv::Keys;
use ozone_proto::monitor::MirrorLag;
use ozone_proto::namespace::MirrorPhase;

use super::millis;
use super::space::{MAX_REPORTED, MAX_ROWS};
use crate::error::Result;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// The hold of an earlier round that a target keeps. No later round depends on such a snapshot.
const HISTORY_HOLD: &str = "mirror-history";

/// Returns the hold that belongs to the snapshot `mirror-<id>-<round>-<random>`.
fn hold_of(snapshot: &str) -> Option<String> {
    let (id, rest) = snapshot.strip_prefix("mirror-")?.split_once('-')?;
    let (_, random) = rest.split_once('-')?;
    let is_generated =
        |part: &str| part.len() >= 8 && part.bytes().all(|it| it.is_ascii_hexdigit());
    (is_generated(id) && is_generated(random)).then(|| format!("mirror:{id}"))
}

pub(super) fn lagging(rows: &impl Rows, now_ms: u64, max_lag: Duration) -> Result<Vec<MirrorLag>> {
    let mut mirrors = BTreeMap::<_, Vec<_>>::new();
    for (_, row) in tables::SNAPSHOT_INFO.scan(rows, &Keys::all(), MAX_ROWS)? {
        if let Some(hold) = hold_of(&row.name) {
            let held = row.holds.iter().find(|it| it.name == hold);
            if held.is_none() && row.holds.iter().any(|it| it.name == HISTORY_HOLD) {
                continue;
            }
            let (is_released, skipped) = (held.is_none(), held.map_or(0, |it| it.skipped));
            let snapshots = mirrors.entry((row.volume, row.bucket, hold)).or_default();
            snapshots.push((
                is_released,
                row.created_ms.unsigned_abs(),
                row.name,
                skipped,
            ));
        }
    }
    let mut reports = Vec::new();
    for ((volume, bucket, hold), snapshots) in mirrors {
        let Some((is_released, created_ms, snapshot, skipped)) = snapshots.into_iter().min() else {
            continue;
        };
        let target = namespace::bucket_entry(rows, &volume, &bucket)?.mirror;
        let target = target
            .as_ref()
            .and_then(|it| Some((it.phase(), it.complete.as_ref()?)));
        let target = target.filter(|(_, round)| hold_of(&round.snapshot).as_ref() == Some(&hold));
        let lag_ms = now_ms.saturating_sub(match target {
            Some((MirrorPhase::FailedOver, _)) => continue,
            // The record of a partial round has no time.
            Some((_, round)) if round.created_ms > 0 => round.created_ms,
            _ => created_ms,
        });
        let report = MirrorLag {
            bucket: format!("/{volume}/{bucket}"),
            snapshot,
            hold,
            lag_ms,
            is_released,
            is_target: target.is_some(),
            skipped: 0,
        };
        let skipped = target.map_or(skipped, |(_, round)| round.skipped);
        if skipped > 0 {
            reports.push(MirrorLag {
                skipped,
                ..report.clone()
            });
        }
        if is_released || lag_ms > millis(max_lag) {
            reports.push(report);
        }
    }
    reports.truncate(MAX_REPORTED);
    Ok(reports)
}
