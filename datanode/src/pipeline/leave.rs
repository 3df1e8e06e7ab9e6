//! Leaves a pipeline that SCM has closed.
//!
//! The whole log is applied first. A follower learns late, or never, which of its entries are committed, yet it may
//! have been part of the quorum that acknowledged them.

use std::sync::Arc;
use std::time::Duration;

use ozone_proto::hdds::PipelineState;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_raft::{CloseMode, RaftError};
use uuid::Uuid;

use super::replay::not_replayed;
use super::{Pipeline, Pipelines, bad_id};
use crate::error::{OpError, OpResult};
use crate::volume::run_blocking;

/// Deadline: how long after opening a closing pipeline may still wait for a leader. Entries that are applied without one
/// can only quasi-close a container, so SCM compares the replicas before it trusts this one.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(60);

impl Pipelines {
    /// Leaves a pipeline permanently. Idempotent.
    pub(super) async fn leave(self: &Arc<Self>, id: &str) -> OpResult<()> {
        let uuid = Uuid::parse_str(id).map_err(|_| bad_id(id))?;
        let _guard = self.lifecycle_lock.lock().await;
        let open = self.open.get(&uuid).map(|entry| entry.value().clone());
        if open.as_ref().is_some_and(|it| it.members.len() == 1) {
            self.check_no_disk_away(id).await?;
        }
        if open
            .as_ref()
            .is_some_and(|it| it.machine.is_replayed_here() && it.fault().is_none())
            && self.host.group(uuid).is_some()
        {
            let containers = self.storage.containers().list();
            containers
                .iter()
                .filter(|it| it.pipeline_id() == id)
                .for_each(|it| it.note_agreed_commits());
        }
        let unapplied = match &open {
            Some(pipeline) if pipeline.machine.is_replayed() => self.apply_rest(pipeline).await?,
            Some(pipeline) => {
                self.apply_unreplayed(pipeline).await?;
                None
            }
            None => None,
        };
        let store = self.store.clone();
        let closing = id.to_owned();
        run_blocking(move || store.mark_closed(&closing)).await?;
        if open.is_some() {
            self.open.remove(&uuid);
            match unapplied {
                None => self.remove_log(uuid).await?,
                Some(reason) => self.warn_unapplied_log(uuid, &reason),
            }
            tracing::info!(pipeline = id, "pipeline closed");
        }
        if let Some((_, failed)) = self.failed.remove(&uuid) {
            self.warn_unapplied_log(uuid, &failed.reason);
        }
        self.heartbeat.fire();
        let shared = self.clone();
        if let Err(error) = run_blocking(move || shared.forget_closed()).await {
            tracing::warn!(%error, "cannot remove the rows of closed pipelines");
        }
        Ok(())
    }

    /// Removes the volumes' rows of all pipelines that the datanode has left, also while a disk was away. Blocking.
    fn forget_closed(&self) -> OpResult<()> {
        for volume in self
            .storage
            .volumes()?
            .iter()
            .filter(|it| it.failure().is_none())
        {
            for id in volume.db().pipelines()? {
                let info = self.store.pipeline(&id.to_string())?;
                let is_closed = info.is_some_and(|it| it.state() == PipelineState::PipelineClosed);
                if is_closed && !self.failed.contains_key(&id) {
                    volume.db().forget_pipeline(id)?;
                }
            }
        }
        Ok(())
    }

    /// Fails while a container of the pipeline may return with its disk. Its last commits may be only in this log.
    async fn check_no_disk_away(&self, id: &str) -> OpResult<()> {
        let Some((dir, _)) = self.storage.volumes()?.failures().pop() else {
            return Ok(());
        };
        let (store, pipeline) = (self.store.clone(), id.to_owned());
        let created = run_blocking(move || store.created(&pipeline)).await?;
        if created
            .iter()
            .all(|it| self.storage.containers().find(*it).is_some())
        {
            return Ok(());
        }
        let text = format!(
            "pipeline {id} keeps its only log for the disk {}: restore or replace the disk",
            dir.display()
        );
        Err(OpError::new(Code::LogNotReplayed, text))
    }

    /// Stops the group and applies the rest of its log. Returns the reason if that fails, for example on a full disk. The
    /// local replicas are then behind, which their sequence ids show.
    async fn apply_rest(&self, pipeline: &Arc<Pipeline>) -> OpResult<Option<String>> {
        let rows = pipeline.machine.clone();
        // Make the rows durable before the log is removed. On failure, the pipeline reopens at the next start.
        run_blocking(move || rows.flush_rows()).await?;
        Ok(match self.host.group(pipeline.id) {
            Some(_) => {
                let applied = self.abandon_group(pipeline).await;
                applied.err().map(|error| error.to_string())
            }
            None => Some("its Raft group had already stopped".to_owned()),
        })
    }

    /// Like [`apply_rest`], for a log that has not been replayed since startup and may hold commits that no container
    /// shows. Fails while a leader, which knows the commit index, may still appear; after that, applies the whole log. On
    /// failure the datanode stays a member, and the next start retries.
    async fn apply_unreplayed(&self, pipeline: &Arc<Pipeline>) -> OpResult<()> {
        let id = pipeline.id.to_string();
        self.check_may_leave(pipeline)?;
        if self.host.group(pipeline.id).is_none() {
            // The group is stopped, but the next start replays its log.
            return Err(not_replayed(&id));
        }
        self.abandon_group(pipeline).await.map_err(|error| {
            let text = format!("cannot leave pipeline {id} until the datanode restarts: {error}");
            OpError::new(Code::LogNotReplayed, text)
        })?;
        pipeline.machine.mark_replayed();
        Ok(())
    }

    async fn abandon_group(&self, pipeline: &Pipeline) -> Result<(), RaftError> {
        let committed = pipeline.group.status().committed;
        pipeline.machine.abandon(committed.map_or(0, |at| at.index));
        let host = &self.host;
        host.close_group(pipeline.id, CloseMode::Abandon).await
    }

    /// Fails while a leader may still appear, unless this member has stopped or the wait has timed out.
    fn check_may_leave(&self, pipeline: &Pipeline) -> OpResult<()> {
        let open_for = self.clock.monotonic().saturating_sub(pipeline.opened);
        match pipeline.fault().is_some() || open_for >= LEADER_WAIT_TIMEOUT {
            true => Ok(()),
            false => Err(not_replayed(&pipeline.id.to_string())),
        }
    }

    fn warn_unapplied_log(&self, id: Uuid, reason: &str) {
        let log = self.logs.join(id.to_string()).display().to_string();
        tracing::warn!(
            pipeline = %id,
            log,
            reason,
            "pipeline closed without applying its log, keeping the log: it may hold the only copy of some commits"
        );
    }

    /// Removes a log whose entries have all been applied.
    async fn remove_log(&self, id: Uuid) -> OpResult<()> {
        assert!(
            self.host.group(id).is_none(),
            "pipeline {id} still uses its log"
        );
        let (disk, logs) = (self.disk.clone(), self.logs.clone());
        run_blocking(move || {
            let dir = logs.join(id.to_string());
            let removed = disk.remove_dir_all(&dir);
            let removed = removed.and_then(|()| disk.sync_dir(&logs));
            removed.map_err(|error| OpError::io("remove", &dir, &error))
        })
        .await
    }
}
