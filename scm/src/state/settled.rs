//! The index of settled containers. The state machine unsettles a container together with each change of its row.
//! [`crate::replication::settled`] decides which ones are settled.

use std::collections::BTreeMap;

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;
use ozone_placement::Rules;

use crate::container::id_map::IdSet;
use crate::container::replicas::Replicas;
use crate::node::NodeView;

/// All that distinguishes settled containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Class {
    pub(crate) redundancy: Redundancy,
    /// Whether further datanodes could allow a better placement.
    pub(crate) is_crowded: bool,
    /// How many zones, racks and machines may fail.
    pub(crate) spare_domains: [usize; 3],
}

/// Each id with a row or a replica is in exactly one of its sets.
#[derive(Debug, Default)]
pub(crate) struct SettledIndex {
    unsettled: IdSet,
    settled: BTreeMap<Class, IdSet>,
    /// The writable datanodes for which `settled` holds, in id order.
    writable: Vec<NodeView>,
    rules: Rules,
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
    pub(crate) fn follow(&mut self, nodes: &[NodeView], rules: Rules, replicas: &Replicas) {
        let writable = nodes
            .iter()
            .filter(|it| it.is_writable())
            .cloned()
            .collect();
        let before = std::mem::replace(&mut self.writable, writable);
        let is_in = |nodes: &[NodeView], node: &NodeView| {
            NodeView::find(nodes, node.id).is_some_and(|it| it.place == node.place)
        };
        for old in &before {
            if !is_in(&self.writable, old) {
                self.unsettle(replicas.containers_of(old.id));
            }
        }
        let has_grown = self.writable.iter().any(|it| !is_in(&before, it));
        let old_rules = std::mem::replace(&mut self.rules, rules);
        for (class, ids) in &mut self.settled {
            let is_stricter = rules
                .of(class.redundancy)
                .is_tighter_than(old_rules.of(class.redundancy));
            if is_stricter || (class.is_crowded && has_grown) {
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
