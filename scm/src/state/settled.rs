//! The index of settled containers. The state machine unsettles a container together with each change of its row.
//! [`crate::replication::settled`] decides which ones are settled.

use std::collections::BTreeMap;

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;

use crate::container::id_map::IdSet;
use crate::container::replicas::Replicas;
use crate::node::NodeView;
use crate::placement::rack_choices;

/// All that distinguishes settled containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Class {
    pub(crate) redundancy: Redundancy,
    /// Whether other racks could allow a better placement.
    pub(crate) is_crowded: bool,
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

    pub(crate) fn unsettled(&self) -> &IdSet {
        &self.unsettled
    }

    /// Moves an unsettled container to `class`.
    pub(crate) fn settle(&mut self, id: ContainerId, class: Class) {
        self.unsettled.remove(id);
        self.settled.entry(class).or_default().insert(id, ());
    }

    /// Drops an unsettled id that has neither a row nor a replica.
    pub(crate) fn forget(&mut self, id: ContainerId) {
        self.unsettled.remove(id);
    }

    /// Unsettles the containers that a change of the datanodes concerns.
    pub(crate) fn follow(&mut self, nodes: &[NodeView], replicas: &Replicas) {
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

    /// Returns the unsettled containers, those in `also` and a `sample` of each class, with the number of all others.
    pub(crate) fn select(&self, also: &IdSet, sample: usize) -> (IdSet, u64) {
        let (mut selected, mut others) = (self.unsettled.clone(), 0);
        for class in self.settled.values() {
            let before = selected.len();
            selected.extend(class.ids().take(sample));
            selected.extend(also.ids().filter(|id| class.contains(*id)));
            others += class.len() - (selected.len() - before);
        }
        (selected, others as u64)
    }
}
