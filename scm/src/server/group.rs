//! Opens SCM's Raft group.

use std::net::SocketAddr;
use std::sync::Arc;

use ozone_config::{Config, ConfigError};
use ozone_raft::{
    Group, GroupConfig, LayoutConfig, MemberInfo, Peer, RaftError, RaftHost, RaftOptions,
    ScrubConfig, ServiceConfig,
};

use super::StartupState;
use crate::config::options::{ScmOptions, blocking};
use crate::config::storage_dirs::Layout;
use crate::error::StartError;
use crate::state::ops::{COMMAND_VERSION, FIRST_VERSION};

/// Opens the Raft group. The primary founds it alone, and any other SCM joins it. `ratis` is the bound Raft address.
pub(super) async fn open(
    options: &ScmOptions,
    opened: &StartupState,
    host: &Arc<RaftHost>,
    ratis: SocketAddr,
) -> Result<Arc<Group>, StartError> {
    let StartupState {
        members,
        identity,
        layout,
        ..
    } = opened;
    let address = match members.is_replicated() {
        true => members.ratis().to_string(),
        false => ratis.to_string(),
    };
    let founder = identity.is_primary.then(|| Peer {
        id: identity.scm_id,
        address: address.clone(),
    });
    let election_timeout_key = "ozone.scm.ha.ratis.leader.election.timeout";
    let config = GroupConfig {
        group_id: identity.group,
        storage_dir: layout.ratis.clone(),
        members: founder.into_iter().collect(),
        options: RaftOptions {
            election_timeout: options.config.get_duration(election_timeout_key)?,
            election_timeout_key,
            request_timeout: options
                .config
                .get_duration("ozone.scm.ha.ratis.request.timeout")?,
            disk: options.disk.clone(),
            segment_bytes: options.config.get_size("ozone.scm.ha.ratis.segment.size")?,
            max_log_bytes: Some(options.config.get_size("ozone.scm.ha.ratis.log.max.size")?),
            oldest_layout: FIRST_VERSION,
            ..RaftOptions::service(options.config.get_int("ozone.scm.ha.ratis.log.purge.gap")?)
        },
    };
    let group = host.open_group(config, opened.store.clone()).await;
    let group = group.map_err(|error| match error {
        source @ RaftError::LogLost { .. } => StartError::Log {
            key: members.key(&options.config, "ozone.scm.ratis.storage.dir"),
            source,
        },
        other => other.into(),
    })?;
    if members.is_replicated() {
        let (layout, disk) = (layout.clone(), options.disk.clone());
        blocking(move || layout.mark_member(disk.as_ref())).await?;
    }
    group.maintain(ServiceConfig {
        layout: layout_config(&options.config, layout)?,
        own: MemberInfo {
            name: members.name().to_owned(),
            address,
            client_address: members
                .advertised(&options.config, "ozone.scm.block.client.address")?,
            layout_version: COMMAND_VERSION,
        },
        others: members.other_ratis(),
        may_found: false,
        checksum_interval: options.config.get_duration("ozone.scm.checksum.interval")?,
        scrub: Some(ScrubConfig::from_config(&options.config)?),
    });
    Ok(group)
}

pub(super) fn layout_config(config: &Config, layout: &Layout) -> Result<LayoutConfig, ConfigError> {
    LayoutConfig::from_config(
        config,
        "hdds.scm.init.default.layout.version",
        FIRST_VERSION..=COMMAND_VERSION,
        layout.version.clone(),
    )
}
