//! The backups of this OM.

use std::sync::Arc;

use ozone_backup::{Backups, Member, Schedule, State};
use ozone_common::worker::Workers;
use ozone_config::Config;
use ozone_disk::version_file::VersionFile;
use ozone_proto::backup::Losses;

use crate::access::identities;
use crate::error::Result;
use crate::replica::{Replica, keyring};
use crate::server::start;
use crate::state::content::{block_usage, move_log};
use crate::store::storage_dirs::StorageDirs;

/// Starts the scheduled backups.
pub(super) fn schedule(
    config: &Config,
    version: &VersionFile,
    replica: &Replica,
    workers: &Workers,
) -> Result<Arc<Backups>> {
    let state = replica.state.clone();
    let member = Member {
        service: "om",
        id: version.uuid,
        cluster_id: version.cluster_id.clone(),
        created_ms: version.c_time,
        dirs: StorageDirs::from_config(config)?.backed_up(),
        tables: crate::tables::ALL,
        group: replica.group.clone(),
        state: Box::new(move || {
            let totals = state
                .store()
                .and_then(|store| block_usage::totals(&store.view()));
            let keys = state
                .store()
                .and_then(|store| keyring::stored_keys(&store.view()));
            let unrecorded = state
                .store()
                .and_then(|store| move_log::last_unrecorded(&store.view()));
            let identities = state
                .store()
                .and_then(|store| identities::summary(&store.view()));
            // A backup from before a revocation is as outdated as one with other keys.
            let revoked = identities.ok().map(|it| it.revoked).filter(|it| *it != 0);
            let keys = keys.into_iter().flatten().map(|it| it.wrapped);
            let position = state.position();
            State {
                epoch: position.epoch,
                index: Some(position.index),
                losses: Losses {
                    changed: totals.map_or(0, |it| it.freed_move.max(it.freed_deletion)),
                    moved: unrecorded.unwrap_or(0),
                    epoch: position.epoch,
                },
                wrapped_keys: keys.chain(revoked.map(|it| it.to_string())).collect(),
                revoked_index: revoked.unwrap_or(0),
            }
        }),
    };
    let stop = workers.shutdown_token().clone();
    let backups = Backups::new(member, config, replica.clock.clone(), stop).map_err(start)?;
    workers.spawn(Schedule(backups.clone()));
    Ok(backups)
}
