//! The rack rule that pipelines, repairs and the balancer share (docs/adr/0048-racks-and-disks.md).
//!
//! A rack should hold no more replicas or units of a container than the container can lose. If the racks do not allow
//! that, they hold as few as possible. *Holders* are the datanodes of the replicas or units that stay.

use std::collections::HashMap;

use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;

use crate::node::{NodeView, Rack};

/// Completes the racks in a list of all datanodes, as [`Placement::misplaced`] requires.
pub(crate) fn count_racks(nodes: &mut [NodeView]) {
    let sizes = sizes(
        nodes
            .iter()
            .filter(|node| node.is_writable())
            .map(|node| node.rack),
    );
    let total = sizes.values().sum();
    for NodeView { rack, .. } in nodes {
        rack.writable = sizes.get(&rack.id).copied().unwrap_or(0);
        rack.writable_anywhere = total;
    }
}

/// Returns all that [`Placement::misplaced`] depends on besides the holders: how many of them each rack could take.
pub(crate) fn rack_choices(writable: &[NodeView], redundancy: Redundancy) -> HashMap<u64, usize> {
    let sizes = sizes(writable.iter().map(|node| node.rack)).into_iter();
    sizes
        .map(|(rack, size)| (rack, size.min(redundancy.nodes())))
        .collect()
}

fn sizes(racks: impl Iterator<Item = Rack>) -> HashMap<u64, usize> {
    let mut sizes = HashMap::new();
    for rack in racks {
        *sizes.entry(rack.id).or_default() += 1;
    }
    sizes
}

fn without(holders: &[DatanodeId], id: DatanodeId) -> Vec<DatanodeId> {
    holders.iter().copied().filter(|it| *it != id).collect()
}

/// The rule for one kind of redundancy.
#[derive(Clone, Copy)]
pub(crate) struct Placement<'a> {
    nodes: &'a [NodeView],
    redundancy: Redundancy,
}

impl<'a> Placement<'a> {
    /// `nodes` are sorted by id.
    pub(crate) fn new(nodes: &'a [NodeView], redundancy: Redundancy) -> Self {
        Self { nodes, redundancy }
    }

    fn rack(&self, id: DatanodeId) -> Rack {
        NodeView::find(self.nodes, id).map_or_else(Rack::default, |node| node.rack)
    }

    /// Returns how many holders a rack may have.
    fn tolerance(&self) -> usize {
        (self.redundancy.nodes() - self.redundancy.min_readable()).max(1)
    }

    /// Counts the other holders in the rack of `id`.
    pub(crate) fn neighbours(&self, holders: &[DatanodeId], id: DatanodeId) -> usize {
        let rack = self.rack(id).id;
        holders
            .iter()
            .filter(|it| **it != id && self.rack(**it).id == rack)
            .count()
    }

    /// Returns by how many holders the rack of `id` exceeds the rule, if `id` is or becomes a holder.
    pub(crate) fn crowding(&self, holders: &[DatanodeId], id: DatanodeId) -> usize {
        (self.neighbours(holders, id) + 1).saturating_sub(self.tolerance())
    }

    /// Picks a further holder: the candidate with the lowest `key` in the least crowded racks.
    pub(crate) fn target<'n, K: Ord>(
        &self,
        holders: &[DatanodeId],
        candidates: impl Iterator<Item = &'n NodeView>,
        key: impl Fn(&NodeView) -> K,
    ) -> Option<DatanodeId> {
        let racks: Vec<_> = holders.iter().map(|id| self.rack(*id).id).collect();
        let crowding = |node: &NodeView| {
            let neighbours = racks.iter().filter(|it| **it == node.rack.id).count();
            (neighbours + 1).saturating_sub(self.tolerance())
        };
        candidates
            .filter(|node| !holders.contains(&node.id))
            .min_by_key(|node| (crowding(node), key(node)))
            .map(|node| node.id)
    }

    /// Picks all holders of a new container. `candidates` are in order of preference.
    pub(crate) fn members(&self, candidates: &[DatanodeId]) -> Option<Vec<DatanodeId>> {
        let mut members = Vec::new();
        for _ in 0..self.redundancy.nodes() {
            let views = candidates
                .iter()
                .filter_map(|id| NodeView::find(self.nodes, *id));
            members.push(self.target(&members, views, |_| ())?);
        }
        Some(members)
    }

    /// Returns how many members of a Raft group may share a rack. With one in each, the quorum survives a rack. That
    /// is required unless it would leave many `candidates` without partners.
    pub(crate) fn voters_per_rack(&self, candidates: &[DatanodeId]) -> usize {
        let mut sizes: Vec<_> = sizes(candidates.iter().map(|id| self.rack(*id)))
            .into_values()
            .collect();
        sizes.sort_unstable();
        match sizes.as_slice() {
            [] | [_] => self.redundancy.nodes(),
            [rest @ .., _, largest] if 2 * rest.iter().sum::<usize>() >= *largest => 1,
            _ => self.tolerance(),
        }
    }

    /// Returns a holder in the most crowded rack, if a writable datanode would be a better place.
    pub(crate) fn misplaced(&self, holders: &[DatanodeId]) -> Option<DatanodeId> {
        let any = self.rack(*holders.first()?);
        if any.writable == any.writable_anywhere {
            return None;
        }
        let mut used: Vec<(Rack, usize, DatanodeId)> = Vec::new();
        for id in holders {
            let rack = self.rack(*id);
            match used.iter_mut().find(|(it, ..)| it.id == rack.id) {
                Some((_, count, _)) => *count += 1,
                None => used.push((rack, 1, *id)),
            }
        }
        let (_, most, holder) = used.iter().copied().max_by_key(|(_, count, _)| *count)?;
        let has_unused_rack =
            used.iter().map(|(rack, ..)| rack.writable).sum::<usize>() < any.writable_anywhere;
        let has_emptier_rack = used
            .iter()
            .any(|(rack, count, _)| rack.writable > *count && count + 1 < most);
        (most > self.tolerance() && (has_unused_rack || has_emptier_rack)).then_some(holder)
    }

    /// Returns the source and the target of a move that improves a misplaced container.
    pub(crate) fn correction<'n, K: Ord>(
        &self,
        holders: &[DatanodeId],
        candidates: impl Iterator<Item = &'n NodeView>,
        key: impl Fn(&NodeView) -> K,
    ) -> Option<(DatanodeId, DatanodeId)> {
        let source = self.misplaced(holders)?;
        let others = without(holders, source);
        let target = self.target(&others, candidates, key)?;
        (self.crowding(&others, target) < self.crowding(&others, source))
            .then_some((source, target))
    }

    /// Whether a move leaves the placement at least as good.
    pub(crate) fn allows_move(
        &self,
        holders: &[DatanodeId],
        source: DatanodeId,
        target: DatanodeId,
    ) -> bool {
        let others = without(holders, source);
        self.crowding(&others, target) <= self.crowding(&others, source)
    }
}

#[cfg(test)]
pub(crate) mod tests;
