//! Executes a [rotation](crate::pipeline::rotation) each time that the cluster has created enough containers.

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;

use super::Coordinator;
use crate::error::ScmError;
use crate::pipeline::rotation::rotate;
use crate::state::ops::{ClosePipeline, Command, sequence};
use crate::state::rows::uuid_bytes;

impl Coordinator {
    pub(super) async fn rotate_pipelines(&mut self) -> Result<(), ScmError> {
        {
            let (model, period) = (
                self.store.model(),
                self.settings.rotation_containers as usize,
            );
            let next = ContainerId(model.last_of(sequence::CONTAINER_ID) + 1);
            // Rows are counted, because leaders skip ids.
            let new = model.containers_from(*self.rotated_at.get_or_insert(next));
            if period == 0 || new.take(period).count() < period {
                return Ok(());
            }
            self.rotated_at = Some(next);
        }
        let candidates = self.planner.pipeline_candidates(|id| self.lag.lags(id));
        let mut open = self.pipelines();
        open.retain(|it| it.is_open() && it.replication == Redundancy::THREE);
        let at_ms = self.clock.wall_ms();
        let mut commands = Vec::new();
        for (old, new) in rotate(&open, &candidates, &*self.rng).into_iter().flatten() {
            tracing::info!(pipeline = %old, reason = "its members get other partners", "closing pipeline");
            commands.push(Command::AddPipeline(self.planner.add_pipeline(&new)));
            commands.push(Command::ClosePipeline(ClosePipeline {
                id: uuid_bytes(old),
                at_ms,
            }));
        }
        self.propose_all(commands).await.map(drop)
    }
}
