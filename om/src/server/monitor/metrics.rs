//! The buckets, users and mounts that Recon exports as metrics. The bounds here are those of their labels.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use ozone_common::ids::SessionId;
use ozone_kv::Keys;
use ozone_proto::monitor::{GetMetricsResponse, MountMetrics, UsageReport};

use super::space::{MAX_ROWS, charged};
use crate::error::Result;
use crate::leader::Leader;
use crate::state::usage::users;
use crate::store::rows::Rows;
use crate::tables;

/// Of buckets, and of users.
const MAX_USAGES: usize = 1000;
/// A mount has 85 series.
const MAX_MOUNTS: usize = 500;
/// The session of a mount on a crashed host lasts for a day, but its figures should not.
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// Prefers the buckets with the paths `busy`.
pub(super) fn report(
    leader: &Leader,
    rows: &impl Rows,
    busy: &[String],
) -> Result<GetMetricsResponse> {
    let mut report = GetMetricsResponse::default();
    for (key, value) in tables::BUCKET.scan_encoded(rows, &Keys::all(), MAX_ROWS)? {
        let bucket = tables::BUCKET.decode(&value)?;
        if !bucket.hidden {
            report.buckets.push(UsageReport {
                name: key.to_string(),
                used: Some(charged(rows, &bucket)?),
                quota: Some(bucket.quota()),
            });
        }
    }
    report.omitted_buckets = keep_notable(&mut report.buckets, busy);
    for (key, user) in tables::USER.scan(rows, &Keys::all(), MAX_ROWS)? {
        if user.quota.is_some() {
            report.users.push(UsageReport {
                name: key.name(),
                used: Some(users::used(rows, &users::charged(rows, &user)?)?),
                quota: user.quota,
            });
        }
    }
    report.omitted_users = keep_notable(&mut report.users, &[]);
    let mut mounts = leader
        .open_files
        .counts(leader.now().saturating_sub(MAX_SILENCE));
    // The oldest stay, so that a client cannot displace them by new sessions or false counts.
    mounts.sort_unstable_by_key(|(session, _)| *session);
    report.omitted_mounts = mounts.len().saturating_sub(MAX_MOUNTS) as u64;
    for (session, counts) in mounts.into_iter().take(MAX_MOUNTS) {
        let row = tables::SESSION.get(rows, &SessionId(session))?;
        report.mounts.extend(row.map(|row| MountMetrics {
            session,
            description: row.description,
            counts: Some(counts),
        }));
    }
    Ok(report)
}

/// Keeps the `busy` ones, then those that have used half of a quota, and then the largest. Returns the number of the others.
fn keep_notable(all: &mut Vec<UsageReport>, busy: &[String]) -> u64 {
    let busy = BTreeSet::from_iter(busy);
    all.sort_by_cached_key(|it| {
        let (used, quota) = (it.used.unwrap_or_default(), it.quota.unwrap_or_default());
        let is_filling = quota.space.is_some_and(|limit| used.space >= limit / 2)
            || quota.names.is_some_and(|limit| used.names >= limit / 2);
        Reverse((busy.contains(&it.name), is_filling, used.space))
    });
    let omitted = all.len().saturating_sub(MAX_USAGES);
    all.truncate(MAX_USAGES);
    omitted as u64
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::{Amount, Quota};

    use super::*;

    #[test]
    fn the_bound_drops_only_small_idle_buckets_with_room() {
        let mut all = Vec::from_iter((0..1500).map(|space| UsageReport {
            name: space.to_string(),
            used: Some(Amount { space, names: 9 }),
            quota: (space == 2).then_some(Quota {
                space: None,
                names: Some(10),
            }),
        }));
        assert_eq!(keep_notable(&mut all, &["1".to_owned()]), 500);
        assert_eq!(all.len(), MAX_USAGES);
        assert_eq!(
            [0, 1, 2].map(|at| all[at].name.as_str()),
            ["1", "2", "1499"]
        );
    }
}
