//! Starting and stopping the balancer.

use std::sync::atomic::Ordering;

use ozone_common::ids::ContainerId;
use ozone_placement::balance::Move;
use ozone_proto::scm::{
    AdminDone, BalancerConfig, BalancerRun, BalancerStatus, ContainerMove, StartBalancerRequest,
};

use super::Balancer;
use crate::container::id_to_wire;
use crate::error::ScmError;
use crate::state::ops::{Command, MAP_LAYOUT, SetBalancer};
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
    /// Starts a run, in the place of an automatic one. If one with the same configuration is in progress, the request may be a retry, and succeeds.
    pub(crate) async fn start_balancer(
        &self,
        request: StartBalancerRequest,
    ) -> Result<BalancerStatus, ScmError> {
        let mut config = request.config.unwrap_or_default();
        config.automatic = false;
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
        let _guard = self.changing.lock().await;
        let (last, services) = (self.last_run(), self.store.model().services().clone());
        if services.replication_stopped {
            let remedy =
                "the replication manager is stopped: run `ozone admin replicationmanager start`";
            return Err(ScmError::Refused(remedy.to_owned()));
        }
        let replaced = services
            .running_balancer()
            .filter(|it| it.config.as_ref().is_some_and(|it| it.automatic));
        let run = BalancerRun {
            config: Some(config),
            started_ms: self.clock.wall_ms(),
            // The automatic run goes on afterwards.
            map_digest: replaced.map_or(last.map_digest, |_| 0),
            paused: last.paused,
            ..BalancerRun::default()
        };
        if services
            .running_balancer()
            .is_none_or(|old| old.config != run.config)
        {
            let (run, expected) = (Some(run), replaced.map(|it| it.started_ms));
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
            ..BalancerStatus::default()
        })
    }

    /// Copies in flight complete, and the replication worker deletes the surplus. See [`ozone_proto::scm::StopBalancerRequest`].
    pub(crate) async fn stop_balancer(&self, pause: Option<bool>) -> Result<AdminDone, ScmError> {
        let _guard = self.changing.lock().await;
        let last = self.last_run();
        let mut run = last.clone();
        if let Some(paused) = pause {
            self.log.require_version(MAP_LAYOUT)?;
            // Without a digest, the next check starts a run.
            (run.paused, run.map_digest) = (paused, 0);
        }
        let expected = last.stop_reason.is_empty().then_some(last.started_ms);
        if expected.is_some() && pause != Some(false) {
            self.record_run(run, "An administrator stopped it.").await?;
        } else if run != last {
            let run = Some(run);
            self.log
                .propose(Command::SetBalancer(SetBalancer { run, expected }))
                .await?;
        }
        self.work_queue.wake(Job::Balancer);
        Ok(AdminDone {})
    }

    pub(crate) fn balancer_status(&self) -> BalancerStatus {
        let run = Some(self.last_run()).filter(|it| it.started_ms > 0 || it.paused);
        let moves = Vec::from_iter(self.current_moves().into_iter().map(move_to_wire));
        let open: u64 = moves.iter().filter(|it| !it.done).map(|it| it.bytes).sum();
        let later = if moves.is_empty() {
            0
        } else {
            self.later_bytes.load(Ordering::Relaxed)
        };
        BalancerStatus {
            run,
            moves,
            remaining_bytes: open + later,
            disk_balance_bytes: self.cluster.disk_balance_bytes(),
        }
    }
}
