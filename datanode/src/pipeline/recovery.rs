//! Reconciles the pipelines with a volume that enters service. Either may be older than the other: the disk was away,
//! or the metadata directory was lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use ozone_raft::CloseMode;

use super::{FailedPipeline, Pipelines, id_of};
use crate::container::{Loaded, State};
use crate::error::{OpError, OpResult};
use crate::volume::{Slot, Volume, run_blocking};

impl Pipelines {
    /// Quasi-closes the open containers of all pipelines but the `replaying` ones. They may have missed commits, which a
    /// later commit would hide. Blocking.
    fn close_stale(
        &self,
        loaded: &Loaded,
        replaying: &[ozone_proto::hdds::Pipeline],
    ) -> OpResult<()> {
        let replaying: BTreeSet<_> = replaying.iter().map(|info| info.id.text()).collect();
        for container in &loaded.containers {
            // No commit is acknowledged without every unit.
            if container.unit().is_none()
                && container.state() < State::QuasiClosed
                && !replaying.contains(&container.pipeline_id())
            {
                self.apply_saved_commits(container)?;
                container.close(State::QuasiClosed)?;
            }
        }
        Ok(())
    }

    /// Leaves the pipelines that a volume knows and the metadata directory does not, and has SCM close them. A member
    /// that rejoined without its log and its vote could elect a leader that lacks commits. Blocking.
    fn leave_forgotten(&self, volume: &Volume) -> OpResult<()> {
        for id in self.store.close_unknown(volume.db().pipelines()?)? {
            let failed = FailedPipeline {
                reason: "the datanode has lost its metadata directory".to_owned(),
                addresses: Vec::new(),
                is_only_copy: false,
            };
            self.failed.insert(id, failed);
        }
        Ok(())
    }

    /// Blocking.
    fn publish(&self, slot: &Slot, loaded: Loaded) {
        // The containers come first, so that no import overwrites one of them.
        for container in loaded.containers {
            self.storage.containers().adopt(container);
        }
        slot.set_volume(loaded.volume);
    }

    /// Takes a volume into service before the pipelines open and replay their logs. Blocking.
    pub(crate) fn attach_volume_at_start(&self, slot: &Slot, loaded: Loaded) -> OpResult<()> {
        self.leave_forgotten(&loaded.volume)?;
        self.close_stale(&loaded, &self.store.open_pipelines()?)?;
        self.publish(slot, loaded);
        Ok(())
    }

    /// Takes a volume into service while pipelines run. SCM replaces stale replicas from the other members. A pipeline
    /// without other members restarts instead, because its log may be the only record of a commit.
    pub(crate) async fn attach_volume(
        self: &Arc<Self>,
        slot: &Arc<Slot>,
        loaded: Loaded,
    ) -> OpResult<()> {
        let shared = self.clone();
        let _guard = self.lifecycle_lock.lock().await;
        let (loaded, replaying) = run_blocking(move || {
            shared.leave_forgotten(&loaded.volume)?;
            let unclosed = loaded
                .containers
                .iter()
                .filter(|it| it.state() < State::QuasiClosed);
            let affected: BTreeSet<_> = unclosed.map(|it| it.pipeline_id()).collect();
            let mut replaying = shared.store.open_pipelines()?;
            for info in &replaying {
                loaded.volume.db().record_pipeline(id_of(info)?)?;
            }
            replaying.retain(|info| info.members.len() == 1 && affected.contains(&info.id.text()));
            shared.close_stale(&loaded, &replaying)?;
            Ok((loaded, replaying))
        })
        .await?;
        for info in &replaying {
            if let Ok(pipeline) = self.get(&info.id.text()) {
                let paused = self.host.close_group(pipeline.id, CloseMode::Pause).await;
                paused.map_err(|error| OpError::internal(error.to_string()))?;
                // Reads and deletions wait for the replay.
                pipeline.machine.mark_unreplayed();
            }
        }
        let (shared, slot) = (self.clone(), slot.clone());
        run_blocking(move || {
            shared.publish(&slot, loaded);
            if shared.storage.volume_failures().is_empty()
                && let Err(error) = shared.store.forget_saved_commits()
            {
                tracing::warn!(%error, "the saved commits stay until the next start");
            }
            Ok(())
        })
        .await?;
        for info in &replaying {
            self.reopen(id_of(info)?, info).await;
        }
        Ok(())
    }
}
