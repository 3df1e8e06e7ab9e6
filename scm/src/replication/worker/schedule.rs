//! Gives tasks to the containers in the backlog, records them, and sends their commands.

use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_placement::balance::Move;
use ozone_proto::scm::ReplicaState;

use super::{Replicator, repairs_of};
use crate::config::settings::millis;
use crate::container::replicas::Replica;
use crate::container::{Container, LifeCycleState};
use crate::error::ScmError;
use crate::node::NodeCommand;
use crate::replication::backlog::Ticket;
use crate::replication::moves::{is_obsolete, next_step};
use crate::replication::task::InFlight;
use crate::replication::{FAILED, ReplicationTask, ReplicationView, decide};
use crate::state::CONTAINER_PAGE;
use crate::state::ops::add_copies::{AddCopies, Copy};
use crate::state::ops::{Command, CondemnReplica};
use crate::state::rows::uuid_bytes;

/// How long followers get to close and complete their replicas after the first member has closed.
const CLOSE_GRACE_MS: u64 = 3_000;
/// A copy that repairs nothing starts only while less than this fraction (1/n) of the slots of its datanodes is taken.
const YIELDING_SHARE: usize = 4;

impl Replicator {
    /// Gives tasks to the next page of the backlog.
    pub(super) async fn schedule_page(&mut self) -> Result<(), ScmError> {
        let (nodes, now) = (&self.task_nodes(), self.clock.monotonic());
        let limit = self.settings.replication_limit;
        let (mut scheduled, mut condemned) = (Vec::new(), Vec::new());
        for _ in 0..CONTAINER_PAGE {
            let is_at_limit =
                |id: DatanodeId| self.tasks.load.get(&id).copied().unwrap_or(0) >= limit;
            let Some(ticket) = self.tasks.backlog.pop(is_at_limit) else {
                break;
            };
            let (id, found) = (ticket.id, self.store.model().container(ticket.id));
            let Some(container) = found.filter(|_| !self.tasks.in_flight.contains_key(&id)) else {
                continue;
            };
            let replicas = &self.replicas.of(&container);
            let view = ReplicationView {
                container: &container,
                replicas,
                nodes,
                rules: self.cluster.rules(),
            };
            let spare = view.spare();
            if spare > ticket.spare {
                self.tasks.backlog.push(Ticket { spare, id });
                continue;
            }
            let mut planned = self.moves.get(id);
            if planned.take_if(|it| is_obsolete(*it, &view)).is_some() {
                self.moves.remove(id);
            }
            let Some(task) = self.next_task(&view, planned, ticket, now) else {
                continue;
            };
            let deadline = now + self.settings.replication_timeout;
            self.tasks.in_flight.insert(
                id,
                InFlight {
                    task,
                    yields: task.yields(&view),
                    started: now,
                    deadline,
                },
            );
            for node in task.involved() {
                *self.tasks.load.entry(node).or_default() += 1;
            }
            scheduled.push((id, task));
            if let ReplicationTask::Delete { node } = task
                && (planned.is_some() || container.replication.scheme().is_some())
            {
                condemned.push((id, node));
            }
        }
        if let Err(error) = self.record_tasks(&scheduled, &condemned).await {
            for (id, _) in scheduled {
                self.end_task(id, now);
                self.work_queue.checks().mark(&[id]);
            }
            return Err(error);
        }
        for (id, task) in scheduled {
            self.dispatch(id, task, now);
        }
        Ok(())
    }

    /// Returns the task that can start now. If one can only start later, arranges for another check.
    fn next_task(
        &mut self,
        view: &ReplicationView<'_>,
        planned: Option<Move>,
        ticket: Ticket,
        now: Duration,
    ) -> Option<ReplicationTask> {
        let (container, replicas, id) = (view.container, view.replicas, ticket.id);
        if self.continues_from_earlier_term(container) {
            self.tasks.postponed.insert(id, ());
            return None;
        }
        let busy = |node: DatanodeId| self.tasks.load.get(&node).copied().unwrap_or(0);
        let is_at_limit = |node: DatanodeId| busy(node) >= self.settings.replication_limit;
        if view.awaits_slot(is_at_limit) {
            for replica in replicas.iter().filter(|it| is_at_limit(it.node)) {
                self.tasks.backlog.wait_for(replica.node, ticket);
            }
            return None;
        }
        // The target of an interrupted copy has kept a part of it.
        let resuming = container.copies.last().copied().filter(|node| {
            replicas.iter().all(|it| it.node != *node)
                && !view.is_condemned(*node)
                && !is_at_limit(*node)
        });
        let has_failed = |node| match self.tasks.failed.get(&(id, node)) {
            // Once that replica is lost, its datanode can take a copy.
            Some((ReplicationTask::Reconcile { .. }, _)) => {
                replicas.iter().any(|it| it.node == node)
            }
            other => other.is_some(),
        };
        let load = |node: DatanodeId| match has_failed(node) {
            true => FAILED,
            false if resuming == Some(node) => 0,
            false => busy(node) + 1,
        };
        let task = planned.and_then(|planned| next_step(planned, view));
        let Some(task) = task.or_else(|| decide(view, load)) else {
            self.tasks
                .postponed
                .extend(view.awaits_space().then_some(id));
            return None;
        };
        let is_paused = planned.is_none() && self.is_balancer_paused();
        let is_in_use = |it| busy(it) * YIELDING_SHARE >= self.settings.replication_limit.max(1);
        if matches!(task, ReplicationTask::Delete { .. }) && self.epochs.is_deletion_suspended() {
            None
        } else if task.yields(view) && (is_paused || task.involved().any(is_in_use)) {
            self.tasks.yielding.insert(id, ());
            None
        } else if is_at_limit(task.receiver()) {
            self.tasks.backlog.wait_for(task.receiver(), ticket);
            None
        } else if self.is_backing_off(id, task, now) || self.is_early(container, replicas, task) {
            self.tasks.postponed.insert(id, ());
            None
        } else {
            Some(task)
        }
    }

    fn is_balancer_paused(&self) -> bool {
        self.store.model().services().is_balancer_paused()
    }

    fn continues_from_earlier_term(&mut self, container: &Container) -> bool {
        let continues = self.tasks.inherited.get(&container.id).is_some_and(|node| {
            let mut involved = container.copies.last().into_iter().chain([node]);
            involved.all(|it| !self.cluster.is_silent(*it))
                && repairs_of(&self.nodes, *node).contains(&container.id)
        });
        if !continues {
            self.tasks.inherited.remove(&container.id);
        }
        continues
    }

    /// Whether the task has just failed on the same datanodes. It must not take a slot from other containers.
    fn is_backing_off(&self, id: ContainerId, task: ReplicationTask, now: Duration) -> bool {
        let mut failures = task
            .involved()
            .map(|node| self.tasks.failed.get(&(id, node)));
        failures.all(|at| at.is_some_and(|(_, at)| now < *at + task.retry_delay()))
    }

    /// Whether the pipeline may still complete or create a replica, so that the task would be wasted.
    fn is_early(&self, container: &Container, replicas: &[Replica], task: ReplicationTask) -> bool {
        if let ReplicationTask::Copy { target, .. } = task
            && container.state == LifeCycleState::QuasiClosed
            && self.reports.report(container.pipeline, target).is_some()
            && self
                .store
                .model()
                .pipeline(container.pipeline)
                .is_some_and(|it| !it.is_alive())
        {
            return true;
        }
        let is_settling = |it: &Replica| {
            it.is_unclosed()
                || it.incomplete_blocks > 0
                || (it.state == ReplicaState::ReplicaQuasiClosed
                    && it.sequence_id >= container.sequence_id)
        };
        let grace = CLOSE_GRACE_MS + 2 * millis(self.settings.heartbeat);
        // The other holders of an adopted container are unknown until they report.
        let may_be_adopted = self.store.model().predates_epoch(container.id);
        self.clock.wall_ms().abs_diff(container.changed_ms) < grace
            && (may_be_adopted || replicas.iter().any(is_settling))
    }

    /// Persists the copy targets before dispatch: SCM would otherwise ignore their reports. Also persists the sources of
    /// the `moved` replicas, because the next leader might choose another surplus replica.
    async fn record_tasks(
        &self,
        scheduled: &[(ContainerId, ReplicationTask)],
        moved: &[(ContainerId, DatanodeId)],
    ) -> Result<(), ScmError> {
        let copies = scheduled.iter().filter_map(|(id, task)| {
            Some(Copy {
                container: id.get(),
                node: uuid_bytes(task.target()?),
            })
        });
        let copies: Vec<_> = copies.collect();
        if !copies.is_empty() {
            let add = Command::AddCopies(AddCopies { copies });
            self.log.propose(add).await?;
        }
        for (id, node) in moved {
            let (container, node) = (id.get(), uuid_bytes(*node));
            self.log
                .propose(Command::CondemnReplica(CondemnReplica { container, node }))
                .await?;
        }
        Ok(())
    }

    fn dispatch(&mut self, id: ContainerId, task: ReplicationTask, now: Duration) {
        let resend_interval = self.settings.replication_timeout;
        let Some(container) = self.store.model().container(id) else {
            return;
        };
        let yields = self.tasks.in_flight.get(&id).is_some_and(|it| it.yields);
        let body = self.command(task, yields, &container);
        let command = NodeCommand {
            key: task.key(id),
            body,
            resend_interval,
        };
        if self.nodes.queue_command(task.receiver(), command, now) {
            tracing::info!(container = %id, ?task, "scheduled replication task");
        } else {
            self.tasks.in_flight.remove(&id);
            self.release(task);
            self.tasks.postponed.insert(id, ());
        }
    }
}
