//! Separates the few containers that need attention from the settled ones (docs/design/repair.md).
//!
//! A container is settled if it is closed and healthy, and all its replicas are safe. Each change of its row, of a
//! replica or of a holder unsettles it, until [`Triage::settle`] has looked at it again.

use std::sync::Arc;

use ozone_common::ids::ContainerId;

use super::drain::SAMPLE_SIZE;
use super::{ReplicationView, health_of};
use crate::cluster::ClusterMap;
use crate::container::id_map::IdSet;
use crate::container::replicas::{Replicas, mark_stale_units};
use crate::container::{Container, LifeCycleState};
use crate::state::CONTAINER_PAGE;
use crate::state::machine::Store;
use crate::state::settled::Class;

impl ReplicationView<'_> {
    /// Returns `None` unless the container is settled. The view has all reported replicas, even those that do not count.
    fn class(&self) -> Option<Class> {
        let container = self.container;
        let wanted = container.replication.nodes();
        if container.state != LifeCycleState::Closed || self.replicas.len() != wanted {
            return None;
        }
        let (holders, newest) = (self.safe_holders(), self.newest_commit());
        let whole = self
            .complete(newest)
            .filter(|it| it.incomplete_blocks == 0 && it.belongs_to(container));
        let is_settled = holders.len() == wanted
            && whole.count() == wanted
            && health_of(self, newest) == "HEALTHY";
        is_settled.then(|| Class {
            redundancy: container.replication,
            is_crowded: self.placement().is_crowded(&holders),
            spare_domains: self.spare_domains(&holders),
        })
    }
}

/// Maintains the index of settled containers, and visits the others.
pub(crate) struct Triage {
    store: Arc<Store>,
    replicas: Arc<Replicas>,
    cluster: Arc<ClusterMap>,
}

impl Triage {
    pub(crate) fn new(
        store: &Arc<Store>,
        replicas: &Arc<Replicas>,
        cluster: &Arc<ClusterMap>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            replicas: replicas.clone(),
            cluster: cluster.clone(),
        })
    }

    /// Settles those of a page of containers that need no attention, and returns the rows of the others.
    pub(super) fn settle(&self, ids: &[ContainerId]) -> Vec<Arc<Container>> {
        let (nodes, rules) = (&self.cluster.node_views(), self.cluster.rules());
        let model = self.store.model();
        let mut index = self.store.settled();
        index.follow(nodes, rules, &self.replicas);
        let mut others = Vec::new();
        for &id in ids {
            if !index.unsettled().contains(id) {
                continue;
            }
            let mut replicas = self.replicas.reported(id);
            let Some(row) = model.container(id) else {
                if replicas.is_empty() {
                    index.forget(id);
                }
                continue;
            };
            mark_stale_units(&row, &mut replicas);
            let view = ReplicationView {
                container: &row,
                replicas: &replicas,
                nodes,
                rules,
            };
            if let Some(class) = view.class() {
                index.settle(id, class);
            } else {
                others.push(row);
            }
        }
        others
    }

    /// Returns the unsettled containers, which include the reported ones without a row.
    pub(crate) fn unsettled(&self) -> IdSet {
        let nodes = self.cluster.node_views();
        let mut index = self.store.settled();
        index.follow(&nodes, self.cluster.rules(), &self.replicas);
        index.unsettled().clone()
    }

    /// Visits, in id order, the unsettled containers, those in `also`, and a sample of the settled ones of each
    /// redundancy. Returns the number of all others, which are settled.
    pub(crate) async fn for_each_notable(
        &self,
        also: IdSet,
        mut visit: impl FnMut(&Container),
    ) -> u64 {
        let (mut selected, others) = {
            let nodes = self.cluster.node_views();
            let mut index = self.store.settled();
            index.follow(&nodes, self.cluster.rules(), &self.replicas);
            index.select(&also, SAMPLE_SIZE)
        };
        while !selected.is_empty() {
            for id in selected.take(CONTAINER_PAGE) {
                let found = self.store.model().container(id);
                if let Some(container) = found {
                    visit(&container);
                }
            }
            tokio::task::yield_now().await;
        }
        others
    }
}
