//! Executes a [rotation](crate::pipeline::rotation) each time that the cluster has created enough containers.

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;

use super::Coordinator;
use crate::error::ScmError;
use crate::pipeline::create::Candidates;
use crate::pipeline::rotation::rotate;
use crate::state::ops::{ClosePipeline, Command, sequence};
use crate::state::rows::uuid_bytes;

impl Coordinator {
    pub(super) async fn rotate_pipelines(
        &mut self,
        candidates: &[Candidates],
    ) -> Result<(), ScmError> {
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
        let (alive, at_ms) = (self.planner.alive_pipelines(), self.clock.wall_ms());
        let rotations = candidates.iter().filter_map(|candidates| {
            let mut open = alive.clone();
            open.retain(|it| {
                it.is_open() && it.policy() == Redundancy::THREE.on(candidates.class())
            });
            rotate(&open, candidates, &*self.rng)
        });
        let mut commands = Vec::new();
        for (old, new) in rotations.flatten() {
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
