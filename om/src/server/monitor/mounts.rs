//! The sessions of mounts, with their leases.

use ozone_kv::Keys;
use ozone_proto::monitor::MountReport;

use super::millis;
use crate::error::Result;
use crate::leader::Leader;
use crate::state::reads::paths::Place;
use crate::store::rows::Rows;
use crate::tables;

const MAX_SESSIONS: usize = 10_000;
const MAX_BUCKETS: usize = 16;

pub(super) fn report(leader: &Leader, rows: &impl Rows) -> Result<Vec<MountReport>> {
    let (mut mounts, now) = (Vec::new(), leader.now());
    for (_, session) in tables::SESSION.scan(rows, &Keys::all(), MAX_SESSIONS)? {
        let Some(silence) = leader
            .open_files
            .silence(session.id, now)
            .filter(|_| !session.without_leases)
        else {
            continue;
        };
        let held = leader.leases.held_by(session.id);
        let renewed = held.as_ref().map_or(silence, |held| held.age);
        let buckets = held.iter().flat_map(|held| &held.buckets).take(MAX_BUCKETS);
        mounts.push(MountReport {
            session: session.id,
            protocol: leader.open_files.protocol(session.id),
            silent_ms: millis(silence.min(renewed)),
            buckets: buckets
                .map(|bucket| Place::Object(*bucket).path(rows))
                .collect(),
            leases: held.map_or(0, |held| held.inodes as u64),
            locks: session.locks,
            description: session.description,
        });
    }
    Ok(mounts)
}
