//! Opens pipelines: new ones for SCM, and at startup those that were open before.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_proto::hdds;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_raft::{Group, GroupConfig, RaftOptions};
use parking_lot::Mutex;
use uuid::Uuid;

use super::machine::PipelineStateMachine;
use super::{FailedPipeline, Member, Pipeline, Pipelines, id_of, members, replay};
use crate::error::{OpError, OpResult};
use crate::options::ELECTION_TIMEOUT_KEY;
use crate::volume::run_blocking;

/// Log entries between flushes; bounds the replay after a crash.
const FLUSH_AFTER_ENTRIES: u64 = 5_000;
/// A log is full at this fraction of its disk, unless that is less than a segment.
const DISK_SHARE: u64 = 128;
/// Log segments are preallocated and entries are small, so segments are small too.
const SEGMENT_BYTES: u64 = 4 << 20;
/// Pacing. Short, because writers wait while a pipeline has no leader.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
/// Assumption: see [`RaftOptions::lease`].
const LEASE: Duration = Duration::from_millis(700);

impl Pipelines {
    /// Persists and opens a pipeline. If it is already open, updates the member addresses.
    pub(crate) async fn create(&self, info: hdds::Pipeline) -> OpResult<()> {
        let id = id_of(&info)?;
        let members = members(&info)?;
        if !members
            .iter()
            .any(|member| member.uuid == self.storage.datanode())
        {
            let text = format!(
                "this datanode, {}, is not a member of pipeline {id}",
                self.storage.datanode()
            );
            return Err(OpError::malformed(text));
        }
        let _guard = self.lifecycle_lock.lock().await;
        let existing = self.open.get(&id).map(|entry| entry.value().clone());
        if existing
            .as_ref()
            .is_some_and(|existing| existing.addresses == info.member_addresses())
        {
            return Ok(());
        }
        let (store, row) = (self.store.clone(), info.clone());
        run_blocking(move || {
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
            self.open(&info).await?;
            tracing::info!(pipeline = %id, "pipeline opened");
            return Ok(());
        };
        self.relocate(&members);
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
        self.open.insert(id, Arc::new(moved));
        self.heartbeat.fire();
        Ok(())
    }

    /// Opens all pipelines that were open when the datanode stopped.
    pub(crate) async fn reopen_all(&self) -> OpResult<()> {
        let _guard = self.lifecycle_lock.lock().await;
        for info in self.store.open_pipelines()? {
            let id = id_of(&info)?;
            if self.open.contains_key(&id) {
                continue;
            }
            self.reopen(id, &info).await;
        }
        self.host.mark_all_groups_open();
        Ok(())
    }

    /// Opens a pipeline, or records why that is impossible.
    pub(super) async fn reopen(&self, id: Uuid, info: &hdds::Pipeline) {
        if let Err(error) = self.open(info).await {
            tracing::error!(pipeline = %id, %error, "pipeline cannot be reopened");
            let failed = FailedPipeline {
                reason: error.message,
                addresses: info.member_addresses(),
                is_only_copy: info.members.len() == 1 && self.may_have_data(id).await,
            };
            self.failed.insert(id, failed);
            self.open.remove(&id);
        }
    }

    /// Whether this datanode has created a container for a pipeline, or cannot tell.
    async fn may_have_data(&self, id: Uuid) -> bool {
        let (store, id) = (self.store.clone(), id.to_string());
        if self
            .storage
            .containers()
            .list()
            .iter()
            .any(|it| it.pipeline_id() == id)
        {
            return true;
        }
        let created = run_blocking(move || store.created(&id)).await;
        !created.is_ok_and(|created| created.is_empty())
    }

    async fn open(&self, info: &hdds::Pipeline) -> OpResult<()> {
        let (id, members) = (id_of(info)?, members(info)?);
        self.relocate(&members);
        let is_new = !self.has_log(id).await?;
        let log_limit = self.log_limit().await?;
        let machine = Arc::new(PipelineStateMachine::new(
            &self.storage,
            self.heartbeat.clone(),
            id,
            is_new,
        ));
        let peers = members.iter().map(Member::peer);
        let config = GroupConfig {
            group_id: id,
            storage_dir: self.logs.clone(),
            members: peers.collect(),
            options: RaftOptions {
                flush_after_entries: Some(FLUSH_AFTER_ENTRIES),
                // A member that lags, and a database that has lost rows, need the whole log.
                max_log_bytes: None,
                segment_bytes: SEGMENT_BYTES,
                heartbeat: HEARTBEAT_INTERVAL,
                lease: LEASE,
                election_timeout: self.election_timeout,
                election_timeout_key: ELECTION_TIMEOUT_KEY,
                request_timeout: self.request_timeout,
                propose_timeout: Duration::from_secs(20),
                disk: self.disk.clone(),
                ..RaftOptions::default()
            },
        };
        let opened = self.host.open_group(config, machine.clone()).await;
        let group = opened.map_err(|error| OpError::internal(error.to_string()))?;
        self.follow_leadership(&group);
        self.failed.remove(&id);
        let pipeline = Arc::new(Pipeline {
            id,
            members,
            addresses: info.member_addresses(),
            group,
            machine,
            last_transfer: Mutex::default(),
            opened: self.clock.monotonic(),
            log_limit,
        });
        replay::track(&pipeline, self.shutdown.clone());
        self.open.insert(id, pipeline);
        self.heartbeat.fire();
        Ok(())
    }

    /// Triggers a heartbeat whenever the leader changes.
    fn follow_leadership(&self, group: &Arc<Group>) {
        let mut leadership = group.watch_leadership();
        let (heartbeat, shutdown) = (self.heartbeat.clone(), self.shutdown.clone());
        supervisor::spawn("pipeline leadership", async move {
            loop {
                let changed = tokio::select! {
                    () = shutdown.cancelled() => return,
                    changed = leadership.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
                heartbeat.fire();
            }
        });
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
        let capacity: u64 = run_blocking(capacity).await?;
        Ok(self
            .max_log_bytes
            .min((capacity / DISK_SHARE).max(SEGMENT_BYTES)))
    }

    async fn has_log(&self, id: Uuid) -> OpResult<bool> {
        let (disk, dir) = (self.disk.clone(), self.logs.join(id.to_string()));
        run_blocking(move || {
            let exists = disk.exists(&dir);
            exists.map_err(|error| OpError::io("stat", &dir, &error))
        })
        .await
    }
}
