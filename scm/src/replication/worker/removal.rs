//! Removes the rows of deleted containers.
//!
//! Only the row proves that the blocks of a returning replica are garbage. It therefore stays while a datanode that was
//! given a replica is away, or has a failed disk.

use std::sync::Arc;

use super::Replicator;
use crate::container::Container;
use crate::error::ScmError;
use crate::node::{NodeView, OperationalState};
use crate::state::ops::{Command, RemoveContainers};

impl Replicator {
    /// Removes those of `containers` of which no replica is expected to return.
    pub(super) async fn remove_deleted(
        &self,
        containers: &[Arc<Container>],
    ) -> Result<(), ScmError> {
        let ids = self.removable(containers);
        if !ids.is_empty() {
            self.log
                .propose(Command::RemoveContainers(RemoveContainers { ids }))
                .await?;
        }
        Ok(())
    }

    fn removable(&self, containers: &[Arc<Container>]) -> Vec<u64> {
        // A copy that began before the deletion may still arrive.
        let now = self.jumps.read(&*self.clock);
        let Some(before_ms) = now.cutoff_ms(self.settings.replication_interval) else {
            return Vec::new();
        };
        let is_due = |it: &&Arc<Container>| it.is_removable() && it.changed_ms <= before_ms;
        let mut due: Vec<_> = containers.iter().filter(is_due).collect();
        if due.is_empty() {
            return Vec::new();
        }
        let known: Vec<_> = self.store.model().datanodes().map(|node| node.id).collect();
        let mut accounted = self.cluster.node_views();
        accounted.retain(|node| {
            node.state == OperationalState::Decommissioned
                || (node.is_usable() && self.nodes.has_all_disks(node.id))
        });
        let away: Vec<_> = known
            .into_iter()
            .filter(|id| NodeView::find(&accounted, *id).is_none())
            .collect();
        due.retain(|it| {
            !away.iter().any(|node| it.may_be_on(*node)) && self.replicas.reported(it.id).is_empty()
        });
        due.iter().map(|it| it.id.get()).collect()
    }
}
