//! Separates the few containers that need attention from the settled ones (docs/adr/0049-repair-at-scale.md).
//!
//! A container is settled if it is closed and healthy, and all its replicas are safe. Each change of its row, of a
//! replica or of a holder unsettles it, until [`Scm::settle`] has looked at it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_model::Redundancy;

use super::drain::SAMPLE_SIZE;
use super::{ReplicationView, health_of};
use crate::container::id_map::IdSet;
use crate::container::replicas::{Replicas, mark_stale_units};
use crate::container::{Container, LifeCycleState};
use crate::node::NodeView;
use crate::placement::rack_choices;
use crate::scm::{CONTAINER_PAGE, Scm};

/// All that distinguishes settled containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    redundancy: Redundancy,
    /// Whether other racks could allow a better placement.
    is_crowded: bool,
}

/// Each id with a row or a replica is in exactly one of its sets.
#[derive(Debug, Default)]
pub(crate) struct SettledIndex {
    unsettled: IdSet,
    settled: BTreeMap<Class, IdSet>,
    /// The writable datanodes for which `settled` holds, in id order.
    writable: Vec<NodeView>,
}

impl SettledIndex {
    pub(crate) fn unsettle(&mut self, ids: impl IntoIterator<Item = ContainerId>) {
        for id in ids {
            self.unsettled.insert(id, ());
            for class in self.settled.values_mut() {
                class.remove(id);
            }
        }
    }

    /// Unsettles the containers that a change of the datanodes concerns.
    fn follow(&mut self, nodes: &[NodeView], replicas: &Replicas) {
        let writable = nodes
            .iter()
            .filter(|it| it.is_writable())
            .cloned()
            .collect();
        let before = std::mem::replace(&mut self.writable, writable);
        let mut has_changed = before.len() != self.writable.len();
        for old in &before {
            if !NodeView::find(&self.writable, old.id).is_some_and(|new| new.rack.is(old.rack)) {
                self.unsettle(replicas.containers_of(old.id));
                has_changed = true;
            }
        }
        for (class, ids) in &mut self.settled {
            let choices = |nodes: &[NodeView]| rack_choices(nodes, class.redundancy);
            if has_changed && class.is_crowded && choices(&before) != choices(&self.writable) {
                self.unsettled.extend(std::mem::take(ids).ids());
            }
        }
    }

    /// Returns the unsettled containers, those in `also` and the first of each class, with the number of all others.
    fn select(&self, also: &IdSet) -> (IdSet, u64) {
        let (mut selected, mut others) = (self.unsettled.clone(), 0);
        for class in self.settled.values() {
            let before = selected.len();
            selected.extend(class.ids().take(SAMPLE_SIZE));
            selected.extend(also.ids().filter(|id| class.contains(*id)));
            others += class.len() - (selected.len() - before);
        }
        (selected, others as u64)
    }
}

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
            is_crowded: holders
                .iter()
                .any(|id| self.placement().crowding(&holders, *id) > 0),
        })
    }
}

impl Scm {
    /// Settles those of a page of containers that need no attention, and returns the rows of the others.
    pub(super) fn settle(&self, ids: &[ContainerId]) -> Vec<Arc<Container>> {
        let nodes = &self.node_views();
        let model = self.store.model();
        let mut index = self.store.settled();
        index.follow(nodes, &self.replicas);
        let mut others = Vec::new();
        for &id in ids {
            if !index.unsettled.contains(id) {
                continue;
            }
            let mut replicas = self.replicas.reported(id);
            let Some(row) = model.container(id) else {
                if replicas.is_empty() {
                    index.unsettled.remove(id);
                }
                continue;
            };
            mark_stale_units(&row, &mut replicas);
            let view = ReplicationView {
                container: &row,
                replicas: &replicas,
                nodes,
            };
            if let Some(class) = view.class() {
                index.unsettled.remove(id);
                index.settled.entry(class).or_default().insert(id, ());
            } else {
                others.push(row);
            }
        }
        others
    }

    /// Returns the unsettled containers, which include the reported ones without a row.
    pub(crate) fn unsettled(&self) -> IdSet {
        let nodes = self.node_views();
        let mut index = self.store.settled();
        index.follow(&nodes, &self.replicas);
        index.unsettled.clone()
    }

    /// Returns the containers of which any of `nodes` reports a replica.
    pub(crate) fn held_by(&self, nodes: &[DatanodeId]) -> IdSet {
        nodes
            .iter()
            .flat_map(|node| self.replicas.containers_of(*node))
            .collect()
    }

    /// Visits, in id order, the unsettled containers, those in `also`, and a sample of the settled ones of each
    /// redundancy. Returns the number of all others, which are settled.
    pub(crate) async fn for_each_notable(
        &self,
        also: IdSet,
        mut visit: impl FnMut(&Container),
    ) -> u64 {
        let (mut selected, others) = {
            let nodes = self.node_views();
            let mut index = self.store.settled();
            index.follow(&nodes, &self.replicas);
            index.select(&also)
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
