//! The backups of this SCM.

use std::sync::Arc;

use ozone_backup::{Backups, Member, ServerDirs, State};
use ozone_common::worker::Workers;
use ozone_config::Config;
use ozone_raft::Group;

use crate::config::members::Members;
use crate::config::options::ScmOptions;
use crate::config::storage_dirs::{Identity, Layout};
use crate::error::StartError;
use crate::state::machine::Store;

/// Returns the directories that a backup of this SCM holds. Blocking.
pub fn backed_up_dirs(config: &Config) -> Result<ServerDirs, StartError> {
    Ok(dirs(&Layout::new(config, &Members::find(config)?)?))
}

fn dirs(layout: &Layout) -> ServerDirs {
    ServerDirs {
        db: layout.db.clone(),
        version: layout.version.clone(),
        keys: layout.authority.join("scm"),
    }
}

pub(super) fn open(
    options: &ScmOptions,
    (identity, layout): (&Identity, &Layout),
    (group, store): (Arc<Group>, Arc<Store>),
    workers: &Workers,
) -> Result<Arc<Backups>, StartError> {
    let member = Member {
        service: "scm",
        id: identity.scm_id,
        cluster_id: identity.cluster_id.clone(),
        created_ms: identity.c_time,
        dirs: dirs(layout),
        tables: crate::state::tables::ALL,
        group,
        state: Box::new(move || {
            let model = store.model();
            // A backup with other administrators is as outdated as one with other keys.
            let lists = model
                .settings()
                .values
                .iter()
                .filter(|it| it.key.contains("administrators"));
            State {
                epoch: model.epoch().number,
                wrapped_keys: lists.map(|it| format!("{}={}", it.key, it.value)).collect(),
                ..State::default()
            }
        }),
    };
    let stop = workers.shutdown_token().clone();
    Ok(Backups::new(
        member,
        &options.config,
        options.clock.clone(),
        stop,
    )?)
}
