//! The Raft group of the OMs: its configured members, and opening it on its directory.

use std::net::SocketAddr;
use std::sync::Arc;

use ozone_config::{Config, ServiceNode, om_nodes, own_node};
use ozone_disk::Disk;
use ozone_raft::{
    Group, GroupConfig, LayoutConfig, MemberInfo, Peer, RaftError, RaftHost, RaftOptions,
    ScrubConfig, ServiceConfig, Survivor,
};

use crate::error::{OmError, Result};
use crate::replica::state::OmState;
use crate::server::settings::number;
use crate::server::{OmOptions, blocking, start};
use crate::store::layout_version::LayoutVersion;
use crate::store::storage_dirs::{self, StorageDirs};

/// The node id of an OM without a service id, as in Ozone.
const DEFAULT_NODE_ID: &str = "om1";

/// The configured OMs.
pub(crate) struct Nodes {
    pub(crate) own: ServiceNode,
    others: Vec<ServiceNode>,
    may_found: bool,
}

impl Nodes {
    /// Identifies this OM among the configured ones. Without `may_found`, there must be others to join.
    pub(crate) async fn find(config: &Config, may_found: bool) -> Result<Self> {
        let config = config.clone();
        let (own, others) = blocking(move || split_nodes(&config)).await?;
        if others.is_empty() && !may_found {
            return Err(start(
                "--bootstrap joins other OMs, but none is configured: list them in ozone.om.nodes.<service>",
            ));
        }
        Ok(Self {
            own,
            others,
            may_found,
        })
    }

    pub(crate) fn is_single(&self) -> bool {
        self.others.is_empty()
    }
}

/// Returns this OM and the others. Blocks on name resolution.
pub(crate) fn split_nodes(config: &Config) -> Result<(ServiceNode, Vec<ServiceNode>)> {
    let mut nodes = om_nodes(config).map_err(start)?;
    let own = own_node(config, &nodes, "ozone.om.node.id").map_err(start)?;
    Ok((nodes.remove(own), nodes))
}

/// Locates this OM's files for a forced recovery. Fails if it runs, or was never initialised. Blocks.
///
/// With the `cluster_id` of a backup, the directories may be empty.
pub fn survivor(config: &Config, disk: &dyn Disk, cluster_id: Option<&str>) -> Result<Survivor> {
    let dirs = StorageDirs::from_config(config)?;
    let database = dirs.data.join("om.db");
    ozone_kv::check_unused(&database).map_err(start)?;
    let (_, others) = split_nodes(config)?;
    Ok(Survivor {
        database,
        identity: [dirs.security(), dirs.data.join("om")],
        group_id: match cluster_id {
            Some(id) => storage_dirs::group_id(id),
            None => storage_dirs::group_id(&dirs.version(disk)?.cluster_id),
        },
        storage_dir: dirs.raft,
        others: others.iter().map(|node| node.ratis.to_string()).collect(),
    })
}

/// The parameters of [`open`].
pub(crate) struct GroupOptions<'a> {
    pub(crate) options: &'a OmOptions,
    pub(crate) dirs: &'a StorageDirs,
    pub(crate) cluster_id: &'a str,
    pub(crate) nodes: &'a Nodes,
    /// The Raft listener and the client listener. A configured port may be 0.
    pub(crate) bound: (SocketAddr, SocketAddr),
}

impl GroupOptions<'_> {
    fn service(&self) -> Result<ServiceConfig> {
        let Nodes {
            own,
            others,
            may_found,
        } = self.nodes;
        let interval = self
            .options
            .config
            .get_duration("ozone.om.checksum.interval");
        Ok(ServiceConfig {
            layout: layout_config(&self.options.config, self.dirs)?,
            own: MemberInfo {
                name: if own.id.is_empty() {
                    DEFAULT_NODE_ID
                } else {
                    &own.id
                }
                .to_owned(),
                address: own.ratis.with_port(self.bound.0.port()).to_string(),
                client_address: own.address.with_port(self.bound.1.port()).to_string(),
                layout_version: LayoutVersion::CURRENT.0,
            },
            others: others.iter().map(|node| node.ratis.to_string()).collect(),
            may_found: *may_found,
            checksum_interval: interval.map_err(start)?,
            scrub: Some(ScrubConfig::from_config(&self.options.config).map_err(start)?),
        })
    }

    fn raft(&self) -> Result<RaftOptions> {
        let gap: u64 = number(&self.options.config, "ozone.om.ratis.log.purge.gap")?;
        let segment_bytes = self.options.config.get_size("ozone.om.ratis.segment.size");
        let max_log_bytes = self.options.config.get_size("ozone.om.ratis.log.max.size");
        let duration = |key: &str| self.options.config.get_duration(key).map_err(start);
        let election_timeout_key = "ozone.om.ratis.minimum.timeout";
        // Also for a single OM: others may join it, and all must have the same lease.
        Ok(RaftOptions {
            election_timeout: duration(election_timeout_key)?,
            election_timeout_key,
            request_timeout: duration("ozone.om.ratis.server.request.timeout")?,
            disk: self.options.disk.clone(),
            segment_bytes: segment_bytes.map_err(start)?,
            max_log_bytes: Some(max_log_bytes.map_err(start)?),
            oldest_layout: LayoutVersion::FIRST.0,
            ..RaftOptions::service(gap)
        })
    }
}

pub(crate) fn layout_config(config: &Config, dirs: &StorageDirs) -> Result<LayoutConfig> {
    LayoutConfig::from_config(
        config,
        "ozone.om.init.default.layout.version",
        LayoutVersion::FIRST.0..=LayoutVersion::CURRENT.0,
        dirs.current(),
    )
    .map_err(start)
}

/// Opens the group of the cluster. A single OM is its only member; with several, it founds or joins it later.
pub(crate) async fn open(
    options: GroupOptions<'_>,
    host: &Arc<RaftHost>,
    state: Arc<OmState>,
) -> Result<Arc<Group>> {
    let service = options.service()?;
    let own = Peer {
        id: host.node_id(),
        address: service.own.address.clone(),
    };
    let config = GroupConfig {
        group_id: storage_dirs::group_id(options.cluster_id),
        storage_dir: options.dirs.raft.clone(),
        members: options
            .nodes
            .is_single()
            .then_some(own)
            .into_iter()
            .collect(),
        options: options.raft()?,
    };
    let error = match host.open_group(config, state).await {
        Ok(group) => {
            group.maintain(service);
            return Ok(group);
        }
        Err(fenced @ RaftError::Fenced(_)) => return Err(start(fenced)),
        Err(error) => error,
    };
    let (dirs, cluster_id) = (options.dirs.clone(), options.cluster_id.to_owned());
    let (disk, is_single) = (options.options.disk.clone(), options.nodes.is_single());
    let error = blocking(move || Ok(explain(&dirs, &*disk, (&cluster_id, error)))).await?;
    Err(match is_single {
        true => error,
        false => start(format!(
            "{error}; to copy the data of the other OMs instead, empty this OM's directories and run `ozone om --bootstrap`"
        )),
    })
}

/// Converts the error, and adds the config key of the directory at fault.
fn explain(dirs: &StorageDirs, disk: &dyn Disk, (cluster_id, error): (&str, RaftError)) -> OmError {
    match error {
        RaftError::LogLost { last: None, .. } => match dirs.foreign_log_error(disk, cluster_id) {
            Some(other) => start(other),
            None => start(format!("ozone.om.ratis.storage.dir: {error}")),
        },
        RaftError::LogLost { .. } => start(format!("ozone.om.ratis.storage.dir: {error}")),
        RaftError::StateLost { .. } | RaftError::StateCorrupt(_) | RaftError::NotAMember { .. } => {
            let data = dirs.data.display();
            start(format!("ozone.om.db.dirs ({data}): {error}"))
        }
        other => start(other),
    }
}

/// Returns the id of the OM service, or Apache Ozone's default for a single OM.
pub(crate) fn service_id(config: &Config) -> Result<String> {
    let service = om_nodes(config)
        .map_err(start)?
        .pop()
        .map(|node| node.service);
    Ok(service
        .filter(|id| !id.is_empty())
        .unwrap_or_else(|| "omServiceIdDefault".to_owned()))
}
