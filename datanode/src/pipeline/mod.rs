//! Pipelines: the Raft groups that this datanode is a member of.
//!
//! A pipeline is persisted before it is opened, and reopened at every start until SCM closes it. Its log holds block
//! commits, never block data. The log is never purged: SCM renews a pipeline whose log is full.

mod commit;
mod expiry;
mod leader_transfer;
mod leave;
mod log_format;
mod machine;
mod measure;
mod recovery;
mod replay;
mod store;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_common::disk::Disk;
use ozone_proto::hdds;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::{PipelineAction, PipelineReport};
use ozone_raft::{Group, GroupConfig, Peer, RaftHost, RaftOptions};
use parking_lot::Mutex;
use uuid::Uuid;

pub(crate) use commit::{Proposal, close_in_log, commit_block};
pub(crate) use expiry::RowExpiry;
pub(crate) use leave::leave;
pub(crate) use measure::measure_block;
pub(crate) use recovery::{attach_volume, attach_volume_at_start};
pub(crate) use store::PipelineStore;

use self::machine::PipelineStateMachine;
use crate::error::{OpError, OpResult};
use crate::node::Node;
use crate::peer::{PEER_PORT, address};

/// Log entries between flushes; bounds the replay after a crash.
const FLUSH_AFTER_ENTRIES: u64 = 5_000;
/// A log is full at this fraction of its disk, unless that is less than a segment.
const DISK_SHARE: u64 = 128;
/// Log segments are preallocated and entries are small, so segments are small too.
const SEGMENT_BYTES: u64 = 4 << 20;

/// Short, because writers wait while a pipeline has no leader. An election follows 1.1 to 1.4 s after the leader fails,
/// including its lease.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
const ELECTION_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(400), Duration::from_millis(700));

/// A member of a pipeline.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) uuid: Uuid,
    /// Address of the peer service.
    pub(crate) address: String,
    /// The latest details from SCM.
    pub(crate) details: hdds::DatanodeDetailsProto,
}

impl Member {
    fn peer(&self) -> Peer {
        Peer {
            id: self.uuid,
            address: self.address.clone(),
        }
    }
}

/// A pipeline that is open on this datanode.
pub(crate) struct Pipeline {
    pub(crate) id: Uuid,
    pub(crate) members: Vec<Member>,
    /// Member addresses from [`hdds::Pipeline::addresses`], reported so that SCM can detect stale addresses.
    addresses: Vec<String>,
    pub(crate) group: Arc<Group>,
    machine: Arc<PipelineStateMachine>,
    /// The latest leadership transfer that a stalled disk caused.
    last_transfer: Mutex<Option<leader_transfer::LeaderTransfer>>,
    /// Monotonic time at which the pipeline was opened.
    opened: Duration,
    /// Size at which the log is full.
    log_limit: u64,
}

impl Pipeline {
    /// Returns the number of members that a commit needs.
    pub(crate) fn quorum(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// Returns the error that stopped the pipeline on this member: a failed write of the log or of rows.
    pub(crate) fn fault(&self) -> Option<String> {
        self.machine.fault().or_else(|| self.group.fault())
    }
}

/// A pipeline that could not be reopened.
struct FailedPipeline {
    reason: String,
    /// See [`Pipeline::addresses`].
    addresses: Vec<String>,
    /// The pipeline has one member and has stored data, so its log may be the only copy of a commit.
    is_only_copy: bool,
}

/// All pipelines of a datanode.
pub(crate) struct Pipelines {
    host: Arc<RaftHost>,
    store: Arc<PipelineStore>,
    logs: PathBuf,
    disk: Arc<dyn Disk>,
    /// Number of entries by which a member may lag before the pipeline should be replaced.
    max_log_lag: u64,
    max_log_bytes: u64,
    open: DashMap<Uuid, Arc<Pipeline>>,
    /// Pipelines that could not be reopened, until SCM closes them.
    failed: DashMap<Uuid, FailedPipeline>,
    /// Held while a pipeline is opened or closed.
    lifecycle_lock: tokio::sync::Mutex<()>,
}

fn bad_id(id: &str) -> OpError {
    OpError::new(
        Code::PipelineNotFound,
        format!("pipeline id {id:?} is not a UUID"),
    )
}

impl Pipelines {
    pub(crate) fn new(
        host: Arc<RaftHost>,
        store: Arc<PipelineStore>,
        logs: PathBuf,
        disk: Arc<dyn Disk>,
        max_log_lag: u64,
        max_log_bytes: u64,
    ) -> Self {
        let lifecycle_lock = tokio::sync::Mutex::default();
        Self {
            host,
            store,
            logs,
            disk,
            max_log_lag,
            max_log_bytes,
            open: DashMap::new(),
            failed: DashMap::new(),
            lifecycle_lock,
        }
    }

    pub(crate) fn host(&self) -> &Arc<RaftHost> {
        &self.host
    }

    pub(crate) fn store(&self) -> &PipelineStore {
        &self.store
    }

    /// Returns an open pipeline, or fails with `PIPELINE_NOT_FOUND`.
    pub(crate) fn get(&self, id: &str) -> OpResult<Arc<Pipeline>> {
        let uuid = Uuid::parse_str(id).map_err(|_| bad_id(id))?;
        let found = self.open.get(&uuid).map(|entry| entry.value().clone());
        found.ok_or_else(|| {
            let text = format!("this datanode is not a member of pipeline {id}");
            OpError::new(Code::PipelineNotFound, text)
        })
    }

    /// Returns the members of an open or closed pipeline.
    pub(crate) fn members(&self, id: &str) -> OpResult<Vec<Member>> {
        if let Ok(open) = self.get(id) {
            return Ok(open.members.clone());
        }
        let Some(info) = self.store.pipeline(id)? else {
            return Ok(Vec::new());
        };
        let now = |member: Member| {
            let peer = self.host.locate(&member.peer());
            Member {
                address: peer.address,
                ..member
            }
        };
        Ok(members(&info)?.into_iter().map(now).collect())
    }

    /// Returns the pipeline reports for SCM. Includes replaceable pipelines that could not be reopened, because SCM
    /// sends ClosePipeline to the datanodes that report a pipeline.
    pub(crate) fn report(&self) -> Vec<PipelineReport> {
        let report = |pipeline: &Pipeline| {
            let leader = pipeline.group.leader();
            PipelineReport {
                pipeline_id: pipeline.id.to_string(),
                is_leader: pipeline.group.is_leader(),
                has_leader: leader.is_some(),
                log_full: pipeline.group.log_bytes() >= pipeline.log_limit,
                member_addresses: pipeline.addresses.clone(),
                leader_uuid: leader.map_or_else(String::new, |peer| peer.id.to_string()),
            }
        };
        let failed = self
            .failed
            .iter()
            .filter(|entry| !entry.value().is_only_copy);
        let failed = failed.map(|entry| PipelineReport {
            pipeline_id: entry.key().to_string(),
            member_addresses: entry.value().addresses.clone(),
            ..PipelineReport::default()
        });
        let open = self.open.iter().map(|entry| report(entry.value()));
        open.chain(failed).collect()
    }

    /// Returns the open pipelines.
    pub(crate) fn all(&self) -> Vec<Arc<Pipeline>> {
        self.open
            .iter()
            .map(|entry| entry.value().clone())
            .collect()
    }

    /// Returns the number of open pipelines.
    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }

    /// Returns the pipelines that SCM should close, with the reason:
    /// - the pipeline has stopped on this member;
    /// - it could not be reopened (a log that may be the only copy of a commit is left for the operator to repair);
    /// - a member lags so far that copying its containers is cheaper than catching up;
    /// - the log has twice its limit, because the renewal has failed or SCM is of an older release.
    pub(crate) fn actions(&self) -> Vec<PipelineAction> {
        let action = |pipeline: &Pipeline| {
            let pipeline_id = pipeline.id.to_string();
            if let Some(reason) = pipeline.fault() {
                return Some(PipelineAction {
                    pipeline_id,
                    reason,
                    can_wait: false,
                });
            }
            let lag = pipeline.group.max_follower_lag();
            let bytes = pipeline.group.log_bytes();
            let reason = if lag > self.max_log_lag {
                format!("a member is {lag} log entries behind")
            } else if bytes / 2 >= pipeline.log_limit {
                format!("the log has {bytes} bytes")
            } else {
                return None;
            };
            Some(PipelineAction {
                pipeline_id,
                reason,
                can_wait: true,
            })
        };
        let failed = self
            .failed
            .iter()
            .filter(|entry| !entry.value().is_only_copy);
        let failed = failed.map(|entry| PipelineAction {
            pipeline_id: entry.key().to_string(),
            reason: format!(
                "a member cannot reopen the pipeline: {}",
                entry.value().reason
            ),
            can_wait: false,
        });
        let open = self.open.iter();
        open.filter_map(|entry| action(entry.value()))
            .chain(failed)
            .collect()
    }

    /// Describes the pipelines that could not be reopened or have stopped, until SCM closes them.
    pub(crate) fn failures(&self) -> Vec<String> {
        let failed = self.failed.iter().map(|entry| {
            let (id, reason) = (entry.key(), &entry.value().reason);
            format!("pipeline {id} cannot be reopened: {reason}")
        });
        let stopped = self.open.iter().filter_map(|entry| {
            let reason = entry.value().fault()?;
            Some(format!("pipeline {} has stopped: {reason}", entry.key()))
        });
        failed.chain(stopped).collect()
    }

    /// Makes the applied rows of all pipelines durable, so that they need no replay. Blocking.
    pub(crate) fn flush(&self) -> OpResult<()> {
        let open: Vec<_> = self
            .open
            .iter()
            .map(|entry| entry.value().machine.clone())
            .collect();
        open.iter().try_for_each(|machine| machine.flush_rows())
    }

    /// Overrides the member addresses in the log, which date from the creation of the pipeline.
    fn relocate(&self, members: &[Member]) {
        for member in members {
            self.host.relocate(member.peer());
        }
    }

    async fn log_limit(&self) -> OpResult<u64> {
        let (disk, dir) = (self.disk.clone(), self.logs.clone());
        let capacity = move || Ok(disk.space(&dir).map_or(u64::MAX, |space| space.total));
        let capacity: u64 = crate::node::run_blocking(capacity).await?;
        Ok(self
            .max_log_bytes
            .min((capacity / DISK_SHARE).max(SEGMENT_BYTES)))
    }

    async fn has_log(&self, id: Uuid) -> OpResult<bool> {
        let (disk, dir) = (self.disk.clone(), self.logs.join(id.to_string()));
        crate::node::run_blocking(move || {
            let exists = disk.exists(&dir);
            exists.map_err(|error| OpError::io("stat", &dir, &error))
        })
        .await
    }

    /// Stops all groups. They reopen at the next start.
    pub(crate) async fn shutdown(&self) {
        self.host.shutdown().await;
        self.open.clear();
    }
}

fn members(info: &hdds::Pipeline) -> OpResult<Vec<Member>> {
    let member = |details: &hdds::DatanodeDetailsProto| {
        let uuid = Uuid::parse_str(details.uuid())
            .map_err(|_| OpError::malformed(format!("member {:?} has no UUID", details.uuid())))?;
        Ok(Member {
            uuid,
            address: address(details, PEER_PORT)?,
            details: details.clone(),
        })
    };
    info.members.iter().map(member).collect()
}

fn id_of(info: &hdds::Pipeline) -> OpResult<Uuid> {
    let id = info.id.text();
    Uuid::parse_str(&id).map_err(|_| bad_id(&id))
}

/// Persists and opens a pipeline. If it is already open, updates the member addresses.
pub(crate) async fn create(node: &Arc<Node>, info: hdds::Pipeline) -> OpResult<()> {
    let id = id_of(&info)?;
    let members = members(&info)?;
    if !members.iter().any(|member| member.uuid == node.uuid) {
        let text = format!(
            "this datanode, {}, is not a member of pipeline {id}",
            node.uuid
        );
        return Err(OpError::malformed(text));
    }
    let pipelines = &node.pipelines;
    let _guard = pipelines.lifecycle_lock.lock().await;
    let existing = pipelines.open.get(&id).map(|entry| entry.value().clone());
    if existing
        .as_ref()
        .is_some_and(|existing| existing.addresses == info.member_addresses())
    {
        return Ok(());
    }
    let (store, row) = (pipelines.store.clone(), info.clone());
    crate::node::run_blocking(move || {
        // The log is gone, so reopening would start a different Raft group with the same id.
        let before = store.pipeline(&id.to_string())?;
        if before.is_some_and(|before| before.state() == hdds::PipelineState::PipelineClosed) {
            let text = format!("this datanode has permanently left pipeline {id}");
            return Err(OpError::new(Code::PipelineNotFound, text));
        }
        store.mark_open(&id.to_string(), &row)
    })
    .await?;
    let Some(existing) = existing else {
        open(node, &info).await?;
        tracing::info!(pipeline = %id, "pipeline opened");
        return Ok(());
    };
    pipelines.relocate(&members);
    tracing::info!(pipeline = %id, addresses = ?info.member_addresses(), "pipeline member addresses changed");
    let moved = Pipeline {
        id,
        members,
        addresses: info.member_addresses(),
        group: existing.group.clone(),
        machine: existing.machine.clone(),
        last_transfer: Mutex::new(existing.last_transfer.lock().clone()),
        opened: existing.opened,
        log_limit: existing.log_limit,
    };
    pipelines.open.insert(id, Arc::new(moved));
    node.trigger_heartbeat();
    Ok(())
}

/// Opens all pipelines that were open when the datanode stopped.
pub(crate) async fn reopen_all(node: &Arc<Node>) -> OpResult<()> {
    let _guard = node.pipelines.lifecycle_lock.lock().await;
    for info in node.pipelines.store.open_pipelines()? {
        let id = id_of(&info)?;
        if node.pipelines.open.contains_key(&id) {
            continue;
        }
        reopen(node, id, &info).await;
    }
    node.pipelines.host.mark_all_groups_open();
    Ok(())
}

/// Opens a pipeline, or records why that is impossible.
async fn reopen(node: &Arc<Node>, id: Uuid, info: &hdds::Pipeline) {
    if let Err(error) = open(node, info).await {
        tracing::error!(pipeline = %id, %error, "pipeline cannot be reopened");
        let failed = FailedPipeline {
            reason: error.message,
            addresses: info.member_addresses(),
            is_only_copy: info.members.len() == 1 && may_have_data(node, id).await,
        };
        node.pipelines.failed.insert(id, failed);
        node.pipelines.open.remove(&id);
    }
}

/// Whether this datanode has created a container for a pipeline, or cannot tell.
async fn may_have_data(node: &Node, id: Uuid) -> bool {
    let (store, id) = (node.pipelines.store.clone(), id.to_string());
    if node
        .containers
        .list()
        .iter()
        .any(|it| it.pipeline_id() == id)
    {
        return true;
    }
    let created = crate::node::run_blocking(move || store.created(&id)).await;
    !created.is_ok_and(|created| created.is_empty())
}

async fn open(node: &Arc<Node>, info: &hdds::Pipeline) -> OpResult<()> {
    let pipelines = &node.pipelines;
    let (id, members) = (id_of(info)?, members(info)?);
    pipelines.relocate(&members);
    let is_new = !pipelines.has_log(id).await?;
    let log_limit = pipelines.log_limit().await?;
    let machine = Arc::new(PipelineStateMachine::new(
        node,
        id,
        pipelines.store.clone(),
        is_new,
    ));
    let peers = members.iter().map(Member::peer);
    let config = GroupConfig {
        group_id: id,
        storage_dir: pipelines.logs.clone(),
        members: peers.collect(),
        options: RaftOptions {
            flush_after_entries: Some(FLUSH_AFTER_ENTRIES),
            // A member that lags, and a database that has lost rows, need the whole log.
            max_log_bytes: None,
            segment_bytes: SEGMENT_BYTES,
            heartbeat: HEARTBEAT_INTERVAL,
            election_min: ELECTION_TIMEOUT.0,
            election_max: ELECTION_TIMEOUT.1,
            propose_timeout: Duration::from_secs(20),
            disk: pipelines.disk.clone(),
            ..RaftOptions::default()
        },
    };
    let opened = pipelines.host.open_group(config, machine.clone()).await;
    let group = opened.map_err(|error| OpError::internal(error.to_string()))?;
    follow_leadership(node, &group);
    pipelines.failed.remove(&id);
    let pipeline = Arc::new(Pipeline {
        id,
        members,
        addresses: info.member_addresses(),
        group,
        machine,
        last_transfer: Mutex::default(),
        opened: node.clock.monotonic(),
        log_limit,
    });
    replay::track(node, &pipeline);
    pipelines.open.insert(id, pipeline);
    node.trigger_heartbeat();
    Ok(())
}

/// Triggers a heartbeat whenever the leader changes.
fn follow_leadership(node: &Arc<Node>, group: &Arc<Group>) {
    let mut leadership = group.watch_leadership();
    let (node, shutdown) = (Arc::downgrade(node), node.shutdown.clone());
    tokio::spawn(async move {
        loop {
            let changed = tokio::select! {
                () = shutdown.cancelled() => return,
                changed = leadership.changed() => changed,
            };
            match (changed, node.upgrade()) {
                (Ok(()), Some(node)) => node.trigger_heartbeat(),
                _ => return,
            }
        }
    });
}
