//! The state of a cluster at one moment, as its servers report it.

mod load;
mod meter;
mod probe;
mod roster;
mod tasks;
mod topology;
mod upgrade;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use ozone_model::Redundancy;
use ozone_placement::{Level, Map};
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::NodeOperationalState;
use ozone_proto::monitor::{InterfaceCount, LeaderReport, MountReport, ReplicaReport};
use ozone_proto::namespace::Conversion;
use ozone_proto::scm::{
    ClusterSettings, ContainerSample, DatanodeUsage, ScmReport, StatusResponse, StorageReport,
    Survey,
};
use ozone_proto::space::Space;
use ozone_security::https::Expiring;
use serde::Serialize;
use utoipa::ToSchema;

pub use self::load::{Load, SourceRate};
pub use self::meter::{InterfaceRate, Meter, Rates};
pub use self::probe::{Freshness, Probe};
pub use self::tasks::Task;
pub use self::topology::Domain;
pub use self::upgrade::{ServerRelease, ServiceLayout, Upgrade, UpgradeState};

/// The setting with the rules whose notices are muted.
pub(crate) const MUTED_KEY: &str = "ozone.doctor.muted";
/// A datanode counts as silent this long after a heartbeat was due.
const HEARTBEAT_GRACE_MS: u64 = 1500;
/// Stands for the interval of a datanode that has not reported its own.
const DEFAULT_HEARTBEAT_MS: u64 = 3000;

/// A replicated service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum Service {
    Om,
    Scm,
}

impl Service {
    /// Its word in commands and configuration keys.
    pub fn word(self) -> &'static str {
        match self {
            Self::Om => "om",
            Self::Scm => "scm",
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.word().to_uppercase())
    }
}

/// Why a server gave no report.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("it takes no connection ({0})")]
    Down(String),
    #[error("it does not answer, so it is paused, hangs or is cut off")]
    Silent,
    /// It does not accept the caller.
    #[error("{0}")]
    Denied(String),
    #[error("another service answers at its address")]
    OtherService,
}

/// One OM or SCM.
#[derive(Debug, Clone)]
pub struct Member {
    pub service: Service,
    /// Its node id; empty without a service id.
    pub name: String,
    pub address: String,
    pub leads: bool,
    pub report: Result<ReplicaReport, Failure>,
    /// Its time minus that of this host.
    pub clock_offset_ms: i64,
}

impl Member {
    /// Whether it leads, or has all changes that were committed before it was asked.
    pub fn follows(&self) -> bool {
        self.leads
            || self
                .report
                .as_ref()
                .is_ok_and(|it| it.in_quorum && !it.lagging)
    }

    /// Whether it reports a database that is corrupt or has diverged.
    pub fn is_damaged(&self) -> bool {
        self.report
            .as_ref()
            .is_ok_and(|it| it.diverged || !it.corruption.is_empty())
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.name {
            "" => write!(f, "{} at {}", self.service, self.address),
            name => write!(f, "{} {name} at {}", self.service, self.address),
        }
    }
}

/// The reports of the OMs.
#[derive(Debug, Clone, Default)]
pub struct Oms {
    /// This host's time when it began to ask, in ms since the epoch.
    pub at_ms: u64,
    pub members: Vec<Member>,
    /// By the address of the OM.
    pub interfaces: Vec<(String, InterfaceCount)>,
    pub leader: Option<LeaderReport>,
}

/// The reports of the SCMs.
#[derive(Debug, Clone, Default)]
pub struct Scms {
    /// As in [`Oms`].
    pub at_ms: u64,
    pub members: Vec<Member>,
    pub leader: Option<ScmReport>,
    /// The rules of the doctor whose notices are muted.
    pub muted_rules: BTreeSet<String>,
    /// Whether the asking host is one of `ozone init` or `ozone join`. It is known without a leader too.
    pub is_installed: bool,
    /// Built from `leader` at the first use.
    map: OnceLock<Map>,
}

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    pub oms: Arc<Oms>,
    pub scms: Arc<Scms>,
    /// SCM's count of the copies of all data, or the reason why it has failed. `None` if it was not requested.
    pub survey: Option<Result<Arc<Survey>, String>>,
    /// The operator's HTTPS certificate on this host, if it needs a renewal.
    pub https: Option<Expiring>,
}

/// A datanode as SCM's leader knows it.
#[derive(Debug, Clone, Copy)]
pub struct Datanode<'a>(pub &'a DatanodeUsage);

impl<'a> Datanode<'a> {
    pub fn uuid(self) -> &'a str {
        self.0
            .datanode
            .as_ref()
            .map_or("", |details| details.uuid())
    }

    /// `host:port` for clients.
    pub fn address(self) -> String {
        self.0
            .datanode
            .as_ref()
            .and_then(|details| details.address(CLIENT_PORT))
            .unwrap_or_default()
    }

    pub fn state(self) -> NodeOperationalState {
        self.0
            .datanode
            .as_ref()
            .map_or(NodeOperationalState::InService, |details| {
                details.persisted_op_state()
            })
    }

    pub fn is_dead(self) -> bool {
        self.0.health == "DEAD"
    }

    /// Whether a heartbeat is overdue. SCM itself waits much longer before it acts.
    pub fn is_silent(self) -> bool {
        let interval = self
            .0
            .report
            .as_ref()
            .map_or(DEFAULT_HEARTBEAT_MS, |report| report.heartbeat_interval_ms);
        self.0.health != "HEALTHY" || self.0.silent_ms > interval.saturating_add(HEARTBEAT_GRACE_MS)
    }

    /// Whether an administrator has allowed it to be switched off.
    pub fn may_be_off(self) -> bool {
        matches!(
            self.state(),
            NodeOperationalState::InMaintenance | NodeOperationalState::Decommissioned
        )
    }
}

impl fmt::Display for Datanode<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "datanode {}", self.address())
    }
}

/// Space on the disks of datanodes, in bytes. A filesystem that several share counts once.
#[derive(Debug, Clone, Copy, Default, Serialize, ToSchema)]
pub struct Storage {
    pub capacity: u64,
    /// All copies of all blocks.
    pub blocks: u64,
    /// Databases, descriptors, directories, and the rounding of block files.
    pub metadata: u64,
    /// The Raft logs of pipelines.
    pub logs: u64,
    pub reserved: u64,
    pub free: u64,
}

impl Storage {
    /// Sums the disks that have not failed. Logs belong to no disk.
    pub fn of<'a>(disks: impl Iterator<Item = &'a StorageReport> + Clone, logs: u64) -> Self {
        let Space {
            capacity,
            used,
            remaining,
            reserved,
        } = Space::of(disks.clone());
        let overhead = |sum: u64, disk: &StorageReport| {
            sum.saturating_add(disk.metadata)
                .saturating_add_signed(disk.slack)
        };
        let metadata = disks.filter(|disk| !disk.failed).fold(0, overhead);
        Self {
            capacity,
            blocks: used,
            metadata,
            logs,
            reserved,
            free: remaining,
        }
    }
}

impl Observation {
    /// The OMs, then the SCMs.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.oms.members.iter().chain(&self.scms.members)
    }

    /// The members that have answered.
    pub fn replicas(&self) -> impl Iterator<Item = (&Member, &ReplicaReport)> {
        self.members()
            .filter_map(|member| Some((member, member.report.as_ref().ok()?)))
    }

    pub fn leader(&self, service: Service) -> Option<&Member> {
        self.members()
            .find(|member| member.service == service && member.leads)
    }

    /// Returns a server's refusal of the caller, because of which the observation is incomplete.
    pub fn denial(&self) -> Option<String> {
        let denied = self
            .members()
            .find(|member| matches!(member.report, Err(Failure::Denied(_))))?;
        Some(format!("{denied}: {}", denied.report.as_ref().err()?))
    }

    pub fn om(&self) -> Option<&LeaderReport> {
        self.oms.leader.as_ref()
    }

    pub fn scm(&self) -> Option<&ScmReport> {
        self.scms.leader.as_ref()
    }

    pub fn status(&self) -> Option<&StatusResponse> {
        self.scm()?.status.as_ref()
    }

    pub fn datanodes(&self) -> impl Iterator<Item = Datanode<'_>> + Clone {
        self.status()
            .into_iter()
            .flat_map(|status| &status.datanodes)
            .map(Datanode)
    }

    pub fn survey(&self) -> Option<&Survey> {
        self.survey.as_ref()?.as_deref().ok()
    }

    /// The datanodes that should run.
    pub fn expected_datanodes(&self) -> impl Iterator<Item = Datanode<'_>> {
        self.datanodes().filter(|node| !node.may_be_off())
    }

    /// Returns a host name and the number of running datanodes for each machine. Omits loopback, where a cluster has one
    /// machine by intent.
    pub(crate) fn datanodes_by_machine(&self) -> Vec<(String, u64)> {
        // A silent datanode may be the predecessor of the one that runs there now.
        let running = self.expected_datanodes().filter(|node| !node.is_silent());
        let mut all = Vec::from_iter(
            running
                .filter_map(Datanode::location)
                .filter(|it| !is_local(it.host())),
        );
        all.sort();
        let machines = all.chunk_by(|a, b| a.place().shares(b.place(), Level::Machine));
        machines
            .map(|it| (it[0].name(Level::Machine).to_owned(), it.len() as u64))
            .collect()
    }

    /// Returns why a datanode has not passed SCM's probe.
    pub fn probe_failure(&self, node: Datanode<'_>) -> Option<&str> {
        self.survey()?
            .unreachable
            .get(node.uuid())
            .map(String::as_str)
    }

    /// The disks of the datanodes that send heartbeats.
    pub fn disks(&self) -> impl Iterator<Item = (Datanode<'_>, &StorageReport)> {
        let heard = self.datanodes().filter(|node| !node.is_silent());
        heard.flat_map(|node| node.0.storage.iter().map(move |disk| (node, disk)))
    }

    /// The space of the datanodes that are not dead.
    pub fn storage(&self) -> Storage {
        let alive = self.datanodes().filter(|node| !node.is_dead());
        let logs = alive
            .clone()
            .filter_map(|node| node.0.report.as_ref())
            .map(|report| report.log_bytes);
        Storage::of(
            alive.flat_map(|node| &node.0.storage),
            logs.fold(0, u64::saturating_add),
        )
    }

    /// The redundancy of files whose bucket sets none. `None` while no OM leads.
    pub fn default_redundancy(&self) -> Option<Redundancy> {
        self.om()?.default_redundancy?.try_into().ok()
    }

    /// The paths of the buckets with data that awaits conversion. The OM reports a limited number, the failing ones first.
    pub fn conversions(&self) -> impl Iterator<Item = (&str, &Conversion)> {
        let reports = self.om().into_iter().flat_map(|om| &om.conversions);
        reports.filter_map(|it| Some((it.bucket.as_str(), it.conversion.as_ref()?)))
    }

    /// The bytes of files that still fit at the default replication, as `df` shows them. `None` without both leaders.
    pub fn usable_bytes(&self) -> Option<u64> {
        let redundancy = self.status().and(self.default_redundancy())?;
        Some(self.map().usable(redundancy.into()).available)
    }

    /// The containers in a lifecycle state or a health state, if there are any.
    pub fn containers(&self, state: &str) -> Option<&ContainerSample> {
        let groups = &self.scm()?.containers.as_ref()?.groups;
        groups
            .iter()
            .find(|group| group.name == state)?
            .containers
            .as_ref()
    }

    pub fn container_count(&self, state: &str) -> u64 {
        self.containers(state).map_or(0, |sample| sample.count)
    }

    pub(crate) fn mount(&self, session: u64) -> Option<&MountReport> {
        let mounts = &self.om()?.mounts;
        mounts.iter().find(|mount| mount.session == session)
    }

    /// Describes the client of a session.
    pub fn client(&self, session: u64) -> &str {
        let mount = self.mount(session);
        mount.map_or("a client of S3 or the shell", |mount| &mount.description)
    }
}

/// Returns the muted rules. The `configured` list of this host counts only without `settings` of the cluster.
pub(crate) fn muted_rules(
    settings: Option<&ClusterSettings>,
    configured: &str,
) -> BTreeSet<String> {
    let list = settings.map_or(configured, |settings| {
        let stored = settings.values.iter().find(|it| it.key == MUTED_KEY);
        stored.map_or("", |it| it.value.as_str())
    });
    let names = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    names.map(str::to_owned).collect()
}

/// Whether a host name or an IP address is that of loopback.
pub(crate) fn is_local(host: &str) -> bool {
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.is_loopback())
}
