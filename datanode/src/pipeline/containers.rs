//! Closes and deletes containers, for both client and SCM commands.

use std::sync::Arc;

use super::{Pipelines, close_in_log};
use crate::container::{Container, State, on_container};
use crate::error::OpResult;
use crate::volume::{Lane, run_blocking};

impl Pipelines {
    /// Closes a container. The pipeline leader closes it through the log; a follower only stops accepting writes. Without a
    /// pipeline, the replica is quasi-closed locally, or closed if `force` is set. So is a unit, which has no log.
    pub(crate) async fn close_container(&self, id: i64, force: bool) -> OpResult<()> {
        let container = self.storage.containers().get(id)?;
        match (container.state(), force) {
            (State::Closed, _) | (State::QuasiClosed, false) => return Ok(()),
            (State::QuasiClosed, true) => {
                return self.close_locally(&container, State::Closed).await;
            }
            _ => {}
        }
        let Ok(pipeline) = self.get(&container.pipeline_id()) else {
            self.check_no_unreadable_log(&container)?;
            let state = if force || container.unit().is_some() {
                State::Closed
            } else {
                State::QuasiClosed
            };
            return self.close_locally(&container, state).await;
        };
        // A leader with a full disk must still let the others close.
        let begun =
            on_container(&container, Lane::Write, |container| container.begin_close()).await;
        self.storage.containers().mark_changed(id);
        if pipeline.group.is_leader() {
            close_in_log(&pipeline, id).await?;
        }
        begun
    }

    async fn close_locally(&self, container: &Arc<Container>, state: State) -> OpResult<()> {
        on_container(container, Lane::Sync, move |container| {
            container.close(state)
        })
        .await?;
        self.storage.containers().mark_changed(container.id());
        Ok(())
    }

    /// Leaves a pipeline and quasi-closes its remaining open containers. SCM then compares their replicas.
    pub(crate) async fn close_pipeline(self: &Arc<Self>, id: &str) -> OpResult<()> {
        self.leave(id).await?;
        let mut done = Ok(());
        for container in self.storage.containers().list() {
            let open = matches!(container.state(), State::Open | State::Closing);
            if open && container.unit().is_none() && container.pipeline_id() == id {
                // Continue after a failure, so that the other containers still close.
                done = done.and(self.close_locally(&container, State::QuasiClosed).await);
            }
        }
        done
    }

    /// Deletes a replica. Flushes the pipelines first, so that log replay does not touch the container again.
    pub(crate) async fn delete_container(self: &Arc<Self>, id: i64, force: bool) -> OpResult<()> {
        let container = self.storage.containers().get(id)?;
        self.check_replayed(Some(&container))?;
        let shared = self.clone();
        run_blocking(move || {
            shared.flush()?;
            shared.storage.containers().delete(id, force)
        })
        .await
    }
}
