//! The order in which containers get their tasks.

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::{ContainerId, DatanodeId};

/// A container's place in the backlog. The lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    /// How many further losses it survives.
    pub(super) spare: usize,
    pub(super) id: ContainerId,
}

/// The containers that may need a task. One that waits for busy datanodes costs nothing until one of them is free. A
/// ticket only causes a check, so an outdated one is harmless.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    ready: BTreeSet<Ticket>,
    waiting: BTreeMap<DatanodeId, BTreeSet<Ticket>>,
    /// The datanodes in `waiting` that may have a free slot.
    freed: BTreeSet<DatanodeId>,
}

impl Backlog {
    pub(super) fn push(&mut self, ticket: Ticket) {
        self.ready.insert(ticket);
    }

    /// Holds a ticket back until a task of the datanode ends.
    pub(super) fn wait_for(&mut self, node: DatanodeId, ticket: Ticket) {
        self.waiting.entry(node).or_default().insert(ticket);
    }

    /// Records that a task of the datanode has ended.
    pub(super) fn free(&mut self, node: DatanodeId) {
        if self.waiting.contains_key(&node) {
            self.freed.insert(node);
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.ready.is_empty() || !self.freed.is_empty()
    }

    /// Removes the most endangered container that is not held back.
    pub(super) fn pop(&mut self, is_at_limit: impl Fn(DatanodeId) -> bool) -> Option<Ticket> {
        let mut first: Option<Ticket> = self.ready.first().copied();
        let mut holder = None;
        self.freed.retain(|node| {
            let head = self.waiting.get(node).and_then(|it| it.first().copied());
            let head = head.filter(|_| !is_at_limit(*node));
            if head.is_some() && (first.is_none() || head < first) {
                (first, holder) = (head, Some(*node));
            }
            head.is_some()
        });
        match holder {
            Some(node) => self.waiting.get_mut(&node)?.pop_first(),
            None => self.ready.pop_first(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node_id;

    #[test]
    fn a_free_slot_goes_to_the_most_endangered_container_and_wakes_no_other() {
        let ticket = |spare, id| Ticket {
            spare,
            id: ContainerId(id),
        };
        let mut backlog = Backlog::default();
        backlog.wait_for(node_id(1), ticket(1, 2));
        backlog.wait_for(node_id(1), ticket(0, 9));
        backlog.wait_for(node_id(2), ticket(0, 3));
        assert!(!backlog.has_work());
        backlog.push(ticket(1, 1));
        backlog.free(node_id(1));
        assert_eq!(backlog.pop(|_| false), Some(ticket(0, 9)));
        assert_eq!(backlog.pop(|_| true), Some(ticket(1, 1)));
        assert!(!backlog.has_work());
    }
}
