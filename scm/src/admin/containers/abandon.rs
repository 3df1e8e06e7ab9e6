//! Gives up a container whose replicas are all lost, or the last commits that its replicas all lack or may lack.

use ozone_proto::scm::AdminDone;

use crate::admin::ContainerAdmin;
use crate::container::LifeCycleState::{Closed, Closing, Deleted, Deleting, Open, QuasiClosed};
use crate::error::ScmError;
use crate::node::NodeView;
use crate::replication::ReplicationView;
use crate::state::ops::{AbandonCommits, Command, MoveContainer};

impl ContainerAdmin {
    /// A replica that returns later keeps its files, because SCM does not force its deletion.
    pub(crate) async fn abandon_container(&self, id: i64) -> Result<AdminDone, ScmError> {
        let container = self.catalog.known_container(id)?;
        let steps: &[_] = match container.state {
            Deleting | Deleted => return Ok(AdminDone {}),
            Open => &[Closing, Deleting],
            QuasiClosed => &[Closed, Deleting],
            _ => &[Deleting],
        };
        let refusal = |reason: String| {
            Err(ScmError::Refused(format!(
                "container {id} is not lost: {reason}"
            )))
        };
        // A new leader knows all datanodes only after its first pass.
        self.work_queue.wait_for_pass().await;
        let may_return = |node: &NodeView| container.may_be_on(node.id) && node.may_return();
        let nodes = self.cluster.node_views();
        if let Some(node) = nodes.iter().find(|it| may_return(it)) {
            return refusal(format!(
                "datanode {} may have a replica. Start it, or decommission it",
                node.id
            ));
        }
        let replicas = self.replicas.of(&container);
        let is_readable = container.distinct(&replicas) >= container.replication.min_readable();
        if let Some(newest) = replicas
            .iter()
            .max_by_key(|it| it.sequence_id)
            .filter(|_| is_readable)
        {
            let view = ReplicationView {
                container: &container,
                replicas: &replicas,
                nodes: &nodes,
                rules: self.cluster.rules(),
            };
            let (closes, sequence_id) = (view.may_lack_last_writes(), newest.sequence_id);
            if !closes && (container.accepts_commits() || sequence_id >= container.sequence_id) {
                return refusal(format!("datanode {} has a replica", newest.node));
            }
            let tail = AbandonCommits {
                container: container.id.get(),
                sequence_id,
            };
            self.log.propose(Command::AbandonCommits(tail)).await?;
            if closes {
                let step = MoveContainer {
                    id: container.id.get(),
                    to: Closed as i32,
                    used_bytes: newest.used_bytes,
                    blocks: newest.blocks,
                    sequence_id,
                    at_ms: self.clock.wall_ms(),
                    emptied: false,
                };
                self.log.propose(Command::MoveContainer(step)).await?;
            }
            tracing::warn!(
                container = id,
                after = sequence_id,
                "an administrator has abandoned lost commits"
            );
            self.changes.replicas_changed(vec![container.id]);
            self.work_queue.wait_for_pass().await;
            return Ok(AdminDone {});
        }
        if container.state == Open && container.awaits_first_commit() {
            return refusal("it has no data yet".to_owned());
        }
        for to in steps {
            let step = MoveContainer {
                id: container.id.get(),
                to: *to as i32,
                at_ms: self.clock.wall_ms(),
                ..MoveContainer::default()
            };
            self.log.propose(Command::MoveContainer(step)).await?;
        }
        tracing::warn!(
            container = id,
            "an administrator has abandoned a lost container"
        );
        self.changes.replicas_changed(vec![container.id]);
        self.work_queue.wait_for_pass().await;
        Ok(AdminDone {})
    }
}
