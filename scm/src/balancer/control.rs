//! Starting and stopping the balancer.

use ozone_common::ids::ContainerId;
use ozone_proto::scm::{
    AdminDone, BalancerConfig, BalancerRun, BalancerStatus, ContainerMove, StartBalancerRequest,
};

use super::Balancer;
use crate::container::id_to_wire;
use crate::error::ScmError;
use crate::replication::Move;
use crate::state::ops::{Command, SetBalancer};
use crate::work::Job;

fn move_to_wire((id, planned, done): (ContainerId, Move, bool)) -> ContainerMove {
    ContainerMove {
        container_id: id_to_wire(id),
        source: planned.source.to_string(),
        target: planned.target.to_string(),
        bytes: planned.bytes,
        done,
    }
}

fn validate(config: &BalancerConfig) -> Result<(), ScmError> {
    let sizes = [
        config.max_bytes,
        config.max_bytes_entering,
        config.max_bytes_leaving,
    ];
    let problem = if !(0.0..100.0).contains(&config.threshold) {
        "Threshold should be specified in the range [0.0, 100.0)."
    } else if !(1..=100).contains(&config.max_datanodes_percent) {
        "The percentage of datanodes should be specified in the range [1, 100]."
    } else if sizes.contains(&0) || config.move_timeout_ms == 0 {
        "Size limits and the move timeout must be positive."
    } else {
        return Ok(());
    };
    Err(ScmError::Refused(problem.to_owned()))
}

impl Balancer {
    /// Starts a run. If one with the same configuration is in progress, the request may be a retry, and succeeds.
    pub(crate) async fn start_balancer(
        &self,
        request: StartBalancerRequest,
    ) -> Result<BalancerStatus, ScmError> {
        let mut config = request.config.unwrap_or_default();
        validate(&config)?;
        for names in [&mut config.included, &mut config.excluded] {
            *names = self
                .cluster
                .resolve_datanodes(names)?
                .iter()
                .map(ToString::to_string)
                .collect();
        }
        if request.dry_run {
            return self.dry_run(&config).await;
        }
        let services = self.store.model().services().clone();
        if services.replication_stopped {
            let remedy =
                "the replication manager is stopped: run `ozone admin replicationmanager start`";
            return Err(ScmError::Refused(remedy.to_owned()));
        }
        let run = BalancerRun {
            config: Some(config),
            started_ms: self.clock.wall_ms(),
            ..BalancerRun::default()
        };
        if services
            .running_balancer()
            .is_none_or(|old| old.config != run.config)
        {
            let (run, expected) = (Some(run), None);
            self.log
                .propose(Command::SetBalancer(SetBalancer { run, expected }))
                .await?;
            self.work_queue.wake(Job::Balancer);
        }
        Ok(self.balancer_status())
    }

    async fn dry_run(&self, config: &BalancerConfig) -> Result<BalancerStatus, ScmError> {
        let plan = self.plan_moves(config).await?;
        let run = plan.moves.is_empty().then(|| BalancerRun {
            stop_reason: plan.stop_reason().to_owned(),
            ..BalancerRun::default()
        });
        let moves = plan
            .moves
            .into_iter()
            .map(|(id, planned)| move_to_wire((id, planned, false)));
        Ok(BalancerStatus {
            run,
            moves: moves.collect(),
        })
    }

    /// Copies in flight complete, and the replication worker deletes the surplus.
    pub(crate) async fn stop_balancer(&self) -> Result<AdminDone, ScmError> {
        let running = self.store.model().services().running_balancer().cloned();
        if let Some(run) = running {
            self.record_run(run, "An administrator stopped it.").await?;
            self.work_queue.wake(Job::Balancer);
        }
        Ok(AdminDone {})
    }

    pub(crate) fn balancer_status(&self) -> BalancerStatus {
        let run = self.store.model().services().balancer.clone();
        let moves = self.current_moves().into_iter().map(move_to_wire).collect();
        BalancerStatus { run, moves }
    }
}
