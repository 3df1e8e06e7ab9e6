//! Pipelines: the Raft groups that this datanode is a member of.
//!
//! A pipeline is persisted before it is opened, and reopened at every start until SCM closes it. Its log holds block
//! commits, never block data. The log is never purged: SCM renews a pipeline whose log is full.

mod commit;
mod containers;
mod expiry;
mod leader_transfer;
mod leave;
mod log_format;
mod machine;
mod measure;
mod open;
mod recovery;
mod replay;
mod saved_commits;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_common::clock::Clock;
use ozone_disk::Disk;
use ozone_proto::hdds;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::monitor::Timing;
use ozone_proto::scm::{PipelineAction, PipelineReport};
use ozone_raft::{Group, Peer, RaftHost};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use commit::{Committer, Proposal, close_in_log};
pub(crate) use expiry::RowExpiry;

use self::machine::PipelineStateMachine;
use crate::error::{OpError, OpResult};
use crate::options::{DatanodeOptions, Settings};
use crate::peer::{PEER_PORT, address};
use crate::storage::{PipelineStore, Storage};
use crate::trigger::Trigger;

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
    storage: Arc<Storage>,
    host: Arc<RaftHost>,
    store: Arc<PipelineStore>,
    logs: PathBuf,
    disk: Arc<dyn Disk>,
    /// Number of entries by which a member may lag before the pipeline should be replaced.
    max_log_lag: u64,
    max_log_bytes: u64,
    election_timeout: Duration,
    request_timeout: Duration,
    open: DashMap<Uuid, Arc<Pipeline>>,
    /// Pipelines that could not be reopened, until SCM closes them.
    failed: DashMap<Uuid, FailedPipeline>,
    /// Held while a pipeline is opened or closed.
    lifecycle_lock: tokio::sync::Mutex<()>,
    heartbeat: Trigger,
    clock: Arc<dyn Clock>,
    shutdown: CancellationToken,
}

fn bad_id(id: &str) -> OpError {
    OpError::new(
        Code::PipelineNotFound,
        format!("pipeline id {id:?} is not a UUID"),
    )
}

impl Pipelines {
    /// `heartbeat` fires when the report of a pipeline changes.
    pub(crate) fn new(
        host: Arc<RaftHost>,
        storage: Arc<Storage>,
        heartbeat: Trigger,
        options: &DatanodeOptions,
        settings: &Settings,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            store: storage.pipeline_store().clone(),
            storage,
            host,
            logs: settings.log_dir.clone(),
            disk: options.disk.clone(),
            max_log_lag: settings.max_log_lag,
            max_log_bytes: settings.max_log_bytes,
            election_timeout: settings.election_timeout,
            request_timeout: settings.request_timeout,
            open: DashMap::new(),
            failed: DashMap::new(),
            lifecycle_lock: tokio::sync::Mutex::default(),
            heartbeat,
            clock: options.clock.clone(),
            shutdown,
        }
    }

    pub(crate) fn host(&self) -> &Arc<RaftHost> {
        &self.host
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

    /// Returns the typical time of an fsync of the logs, which share a disk.
    pub(crate) fn fsync_time(&self) -> Option<Timing> {
        let times = self.open.iter().filter_map(|it| it.group.sustained_fsync());
        Some(Timing::new(self.logs.display(), times.max()?))
    }

    /// Returns the typical round trips to the members of the pipelines that this datanode leads.
    pub(crate) fn round_trips(&self) -> Vec<Timing> {
        let led = self.open.iter().filter(|it| it.group.is_leader());
        let mut times: Vec<_> = led.flat_map(|it| it.group.timings().round_trips).collect();
        times.sort_unstable();
        times.dedup_by_key(|(peer, _)| *peer);
        times
            .into_iter()
            .map(|(peer, time)| Timing::new(peer, time))
            .collect()
    }

    /// Returns the other members of each open pipeline. Idle pipelines count only `with_idle`.
    pub(crate) fn other_members(&self, with_idle: bool) -> Vec<Member> {
        let chosen = self
            .open
            .iter()
            .filter(|it| with_idle || !it.group.is_idle());
        let all = chosen.flat_map(|entry| entry.members.clone());
        all.filter(|it| it.uuid != self.storage.datanode())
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
    /// - the log has twice its limit, because the renewal has failed.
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
