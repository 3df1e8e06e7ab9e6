//! Executes container decisions: proposes state changes and queues datanode commands.

use std::time::Duration;

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;
use ozone_proto::scm::{self as wire, command::Body};

use super::Coordinator;
use crate::container::lifecycle::{Step, step};
use crate::container::transition::{Action, ContainerView, PipelineStatus, decide};
use crate::container::{Container, LifeCycleState, id_to_wire};
use crate::error::ScmError;
use crate::node::{CommandKey, NodeCommand};
use crate::pipeline::transition::MemberStatus;
use crate::state::ops::{Command, MoveContainer, RecordCommit};

const CLOSE_RESEND_INTERVAL: Duration = Duration::from_secs(2);
const DELETE_RESEND_INTERVAL: Duration = Duration::from_secs(60);

impl Coordinator {
    /// Reconciles all dirty containers, and repeats until no container changes state.
    pub(super) async fn reconcile_containers(&mut self, now: Duration) -> Result<(), ScmError> {
        loop {
            let changed = self.work_queue.take();
            if changed.is_empty() {
                return Ok(());
            }
            let adoptions = changed
                .iter()
                .filter_map(|id| self.adoption.command_for(*id))
                .collect();
            if self.propose_all(adoptions).await? > 0 {
                self.work_queue.request_replication_sweep();
            }
            let first_commits = changed
                .iter()
                .filter_map(|id| self.first_commit(*id))
                .collect();
            self.propose_all(first_commits).await?;
            let steps = changed.into_iter().filter_map(|id| {
                let moved = self
                    .reconcile_container(id, now)
                    .map(Command::MoveContainer);
                Some((id, moved.or_else(|| self.raise_replication(id))?))
            });
            let (moved, commands): (Vec<_>, Vec<_>) = steps.unzip();
            if moved.is_empty() {
                return Ok(());
            }
            self.propose_all(commands).await?;
            self.changes.replicas_changed(moved);
        }
    }

    /// Forgets the lost replicas of containers that have closed.
    pub(super) fn forget_lost_replicas(&self) {
        let model = self.store.model();
        self.replicas.retain_lost(|id| {
            let state = model.container(id).map(|container| container.state);
            matches!(state, Some(LifeCycleState::Open | LifeCycleState::Closing))
        });
    }

    /// Returns the command that records a container's first reported commit, if that is due.
    fn first_commit(&self, id: ContainerId) -> Option<Command> {
        let found = self.store.model().container(id);
        let container = found.filter(|it| it.awaits_first_commit())?;
        let replicas = self.replicas.of(&container);
        let written = replicas
            .iter()
            .filter(|it| it.sequence_id > 0 || (container.is_striped() && it.blocks > 0));
        Some(Command::RecordCommit(RecordCommit {
            container: id.get(),
            sequence_id: written.map(|it| it.sequence_id).min()?,
        }))
    }

    /// Queues the datanode commands for a container and returns the state change to propose, if any.
    fn reconcile_container(&mut self, id: ContainerId, now: Duration) -> Option<MoveContainer> {
        let found = self.store.model().container(id);
        let Some(container) = found else {
            self.reconcile_unknown(id, now);
            self.work_queue.clear_close_request(id);
            return None;
        };
        if container.state != LifeCycleState::Open {
            self.work_queue.clear_close_request(id);
        }
        let pipeline = self.store.model().pipeline(container.pipeline).cloned();
        let leader = pipeline.as_ref().and_then(|it| self.reports.leader(it));
        let members = pipeline.map(|pipeline| pipeline.members.clone());
        let replicas = self.replicas.of(&container);
        let actions = decide(&ContainerView {
            container: &container,
            replicas: &replicas,
            lost: &self.replicas.lost(&container),
            members: members.as_deref(),
            pipeline: self.pipeline_status(&container, now),
            size_limit: self.settings.container_size,
            close_requested: self.work_queue.is_close_requested(id)
                || container.replication < self.min_replication,
        });
        let mut moved = None;
        for action in actions {
            action.assert_keeps_data(&container, &replicas);
            match action {
                Action::Move {
                    to,
                    used_bytes,
                    blocks,
                    sequence_id,
                } => {
                    debug_assert_eq!(
                        step(container.state, to),
                        Step::Move,
                        "illegal transition of container {id} to {to:?}"
                    );
                    let emptied =
                        (container.state, to) == (LifeCycleState::Closed, LifeCycleState::Deleting);
                    let is_suspended =
                        to == LifeCycleState::Deleting && self.epochs.is_deletion_suspended();
                    if is_suspended || (emptied && !self.may_delete_emptied()) {
                        self.unfinished.insert(id);
                        continue;
                    }
                    tracing::info!(container = %id, to = to.as_str_name(), "changing container state");
                    moved = Some(MoveContainer {
                        id: id.get(),
                        to: to as i32,
                        used_bytes,
                        blocks,
                        sequence_id,
                        at_ms: self.clock.wall_ms(),
                        emptied,
                    });
                }
                Action::Close { node, force } => {
                    self.unfinished.insert(id);
                    let command = close_command(&container, force);
                    // Only the leader can close through the log, and it may have no open replica.
                    if let Some(leader) = leader.filter(|_| !force) {
                        self.nodes.queue_command(leader, command.clone(), now);
                    }
                    self.nodes.queue_command(node, command, now);
                }
                Action::Delete { node, force } => {
                    if force {
                        self.unfinished.insert(id);
                    }
                    self.nodes
                        .queue_command(node, delete_command(id, force), now);
                }
            }
        }
        moved
    }

    fn may_delete_emptied(&self) -> bool {
        let is_stopped = self.store.model().services().replication_stopped;
        !is_stopped && !self.safemode.is_on()
    }

    /// Deletes the empty replicas of a removed container. Blocks are never deleted for lack of a row: SCM's database may
    /// be an old backup.
    fn reconcile_unknown(&self, id: ContainerId, now: Duration) {
        let was_removed = self.store.model().has_issued(id);
        for replica in self.replicas.reported(id) {
            if was_removed && replica.empty {
                self.nodes
                    .queue_command(replica.node, delete_command(id, false), now);
            } else if was_removed {
                tracing::warn!(container = %id, node = %replica.node, "a disk has returned with a deleted container: remove its directory to free the space");
            } else {
                tracing::warn!(container = %id, node = %replica.node, "a datanode reported an unknown container");
            }
        }
    }

    /// Whether all three members of a closing container's removed pipeline report all their disks, and have left it.
    fn have_members_returned(&self, container: &Container) -> bool {
        // After a restore, the replicas may have moved to datanodes of which SCM knows nothing.
        let predates_epoch = self.store.model().predates_epoch(container.id);
        matches!(
            container.state,
            LifeCycleState::Closing | LifeCycleState::QuasiClosed
        ) && !predates_epoch
            && container.members.len() == Redundancy::THREE.nodes()
            && container.members.iter().all(|&id| {
                self.reports.is_settled(id)
                    && self.nodes.has_all_disks(id)
                    && self.reports.report(container.pipeline, id).is_none()
            })
    }

    fn pipeline_status(&self, container: &Container, now: Duration) -> PipelineStatus {
        if container.is_striped() {
            return self.striped_status(container);
        }
        let pipeline = self.store.model().pipeline(container.pipeline).cloned();
        // A pipeline that still has closing containers is removed only when a member is dead.
        let Some(pipeline) = pipeline else {
            return PipelineStatus::Closed {
                cleared: self.have_members_returned(container),
                member_lost: true,
            };
        };
        if pipeline.is_alive() {
            return PipelineStatus::Open;
        }
        let members = self.member_statuses(&pipeline, now);
        PipelineStatus::Closed {
            cleared: members
                .iter()
                .all(|member| *member == MemberStatus::Missing),
            member_lost: members.contains(&MemberStatus::Lost),
        }
    }
}

fn close_command(container: &Container, force: bool) -> NodeCommand {
    NodeCommand {
        key: CommandKey::CloseContainer(container.id, force),
        body: Body::CloseContainer(wire::CloseContainer {
            container_id: id_to_wire(container.id),
            pipeline_id: container.pipeline.to_string(),
            force,
        }),
        resend_interval: CLOSE_RESEND_INTERVAL,
    }
}

fn delete_command(id: ContainerId, force: bool) -> NodeCommand {
    NodeCommand {
        key: CommandKey::DeleteContainer(id),
        body: Body::DeleteContainer(wire::DeleteContainer {
            container_id: id_to_wire(id),
            force,
        }),
        resend_interval: DELETE_RESEND_INTERVAL,
    }
}
