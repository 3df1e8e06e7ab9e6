//! Configuration of hosts and groups.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ozone_config::{Config, ConfigError};
use ozone_disk::{Disk, RealDisk};
use uuid::Uuid;

use crate::connect::{Connect, PlainConnect};

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Node id of the member's process; the same in every group.
    pub id: Uuid,
    /// `host:port` of the member's Raft listener.
    pub address: String,
}

/// The description of a member in the replicated membership. Outside of a service, only `address` is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// The node id in the configuration, such as `om1`. It outlives the loss of a disk, unlike the Raft id.
    pub name: String,
    /// `host:port` of the member's Raft listener.
    pub address: String,
    /// `host:port` at which clients reach the member.
    pub client_address: String,
    /// In the membership, the finalized layout. In a [`ServiceConfig`], the newest that the software can apply.
    pub layout_version: u32,
}

impl From<&Peer> for MemberInfo {
    fn from(peer: &Peer) -> Self {
        Self {
            address: peer.address.clone(),
            ..Self::default()
        }
    }
}

/// This member's configuration of its service.
#[derive(Debug, Clone)]
pub struct ServiceConfig {
    pub own: MemberInfo,
    pub layout: LayoutConfig,
    /// The Raft addresses of the other configured members.
    pub others: Vec<String>,
    /// Whether to found the group once all configured members report that they are empty.
    pub may_found: bool,
    /// How often the leader compares the replicas.
    pub checksum_interval: Duration,
    /// `None` for a state machine without files to verify.
    pub scrub: Option<ScrubConfig>,
}

/// Where the layout of a service starts, and where this member records it.
#[derive(Debug, Clone, Default)]
pub struct LayoutConfig {
    /// The layout of a service that this member founds.
    pub initial: u32,
    /// The directory of this member's `VERSION` file, if it has one.
    pub version_dir: Option<PathBuf>,
}

impl LayoutConfig {
    /// Reads the initial layout from `key`, where 0 stands for the newest of the `supported` ones.
    pub fn from_config(
        config: &Config,
        key: &str,
        supported: RangeInclusive<u32>,
        version_dir: PathBuf,
    ) -> Result<Self, ConfigError> {
        let (first, last) = (*supported.start(), *supported.end());
        let initial = match u32::try_from(config.get_int(key)?) {
            Ok(0) => last,
            Ok(layout) if supported.contains(&layout) => layout,
            _ => {
                return Err(config.bad(
                    key,
                    config.get_str(key)?,
                    &format!("0, or {first} to {last}"),
                ));
            }
        };
        Ok(Self {
            initial,
            version_dir: Some(version_dir),
        })
    }
}

/// The pace at which a member verifies the files of its state.
#[derive(Debug, Clone, Copy)]
pub struct ScrubConfig {
    /// The pause between two passes.
    pub interval: Duration,
    /// Must not be zero.
    pub bytes_per_second: u64,
}

impl ScrubConfig {
    /// Reads the keys that the OM and SCM share.
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        Ok(Self {
            interval: config.get_duration("ozone.metadata.scrub.interval")?,
            bytes_per_second: config.get_size("ozone.metadata.scrub.bytes.per.second")?,
        })
    }
}

/// Per-process configuration.
#[derive(Clone)]
pub struct HostConfig {
    /// This process's member id. Must be stable across restarts, and must never be reused by a process that lost its
    /// logs.
    pub node_id: Uuid,
    /// Opens connections to other members.
    pub connect: Arc<dyn Connect>,
}

impl HostConfig {
    /// Returns a configuration that uses plaintext TCP.
    pub fn new(node_id: Uuid) -> Self {
        Self {
            node_id,
            connect: Arc::new(PlainConnect),
        }
    }
}

/// Per-group configuration.
#[derive(Clone)]
pub struct GroupConfig {
    /// Id of the group, the same on every member.
    pub group_id: Uuid,
    /// The group stores its files in `<storage_dir>/<group_id>`.
    pub storage_dir: PathBuf,
    /// Initial members; ignored once the log is not empty. All members may start with the same list. With an empty
    /// list, this member waits for a leader to add it.
    pub members: Vec<Peer>,
    pub options: RaftOptions,
}

impl GroupConfig {
    pub(crate) fn dir(&self) -> PathBuf {
        self.storage_dir.join(self.group_id.to_string())
    }
}

/// Timing and storage options of a group.
#[derive(Debug, Clone)]
pub struct RaftOptions {
    /// Heartbeat interval, unless the group is [idle](crate::Group::is_idle).
    pub heartbeat: Duration,
    /// Assumption: every voter refuses other candidates for at least this long after a request of its leader. Must be
    /// equal on all members, of every release, so neither a key nor a measurement changes it.
    pub lease: Duration,
    /// Shortest silence of a leader before an election. A value below `lease` counts as `lease`.
    pub election_timeout: Duration,
    /// The configuration key of `election_timeout`, for the log.
    pub election_timeout_key: &'static str,
    /// Deadline of a vote, a transfer, and the headers of an append, on fast hardware. A late reply is still useful, and
    /// elections have their own timer, so it only frees the call.
    pub request_timeout: Duration,
    /// How long a proposal waits for its reply.
    pub propose_timeout: Duration,
    /// How long the leader waits for a further entry that tells the followers of a commit.
    pub commit_delay: Duration,
    /// Size of a log segment. Segments are preallocated.
    pub segment_bytes: u64,
    /// Number of applied entries between flushes of the state machine. A flush allows the log to be purged.
    pub flush_after_entries: Option<u64>,
    /// Number of flushed entries to retain, so that a briefly absent member catches up from the log instead of a
    /// snapshot.
    pub retain_entries: u64,
    /// Size at which the state machine is flushed and the log purged, however few entries it has. `None` never purges,
    /// for a state machine without checkpoints.
    pub max_log_bytes: Option<u64>,
    /// Size of the cache of recent entries, used for replication and apply.
    pub cache_bytes: usize,
    /// Whether a member may return with an old copy of its directory. The leader then sends the lost entries again, and
    /// members compare their histories. Such a group must be [maintained](crate::Group::maintain).
    pub tolerate_old_copies: bool,
    /// The oldest layout that this member can apply. A forced recovery raises that of an older backup to it.
    pub oldest_layout: u32,
    /// The disk that holds the log.
    pub disk: Arc<dyn Disk>,
}

impl RaftOptions {
    /// Returns the options of a service. All clients wait for its leader, so followers replace a silent one after 0.9
    /// to 1.2 s on fast hardware. The log is purged every `purge_gap` entries.
    pub fn service(purge_gap: u64) -> Self {
        let defaults = Self::default();
        Self {
            flush_after_entries: Some(purge_gap),
            retain_entries: purge_gap.min(defaults.retain_entries),
            heartbeat: Duration::from_millis(100),
            lease: Duration::from_millis(600),
            election_timeout: Duration::from_millis(900),
            commit_delay: Duration::from_millis(10),
            tolerate_old_copies: true,
            ..defaults
        }
    }

    /// How long a leader reads without asking its followers. Allows for 10% clock drift between members.
    pub(crate) fn read_lease(&self) -> Duration {
        self.lease * 9 / 10
    }

    /// How long this member refuses other candidates after a request of its leader, and after a restart.
    pub(crate) fn min_election_timeout(&self) -> Duration {
        self.election_timeout.max(self.lease)
    }

    /// The election timeout on fast hardware, for which the fixed deadlines are chosen.
    pub(crate) fn nominal_election_timeout(&self) -> Duration {
        self.lease * 3 / 2
    }
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(150),
            lease: Duration::from_millis(800),
            election_timeout: Duration::from_millis(1200),
            election_timeout_key: "the election timeout",
            request_timeout: Duration::from_secs(5),
            propose_timeout: Duration::from_secs(30),
            commit_delay: Duration::ZERO,
            segment_bytes: 8 << 20,
            flush_after_entries: Some(50_000),
            retain_entries: 20_000,
            max_log_bytes: Some(256 << 20),
            cache_bytes: 4 << 20,
            tolerate_old_copies: false,
            oldest_layout: 0,
            disk: Arc::new(RealDisk),
        }
    }
}
