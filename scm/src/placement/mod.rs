//! Applies the [`Rule`] of the map to existing containers. *Holders* are the datanodes of the replicas or units that stay.

use ozone_common::ids::DatanodeId;
use ozone_placement::{Place, Rule};

use crate::node::NodeView;

/// The rule for one kind of redundancy, with all datanodes.
#[derive(Clone, Copy)]
pub(crate) struct Placement<'a> {
    nodes: &'a [NodeView],
    rule: Rule,
}

impl<'a> Placement<'a> {
    /// `nodes` are sorted by id.
    pub(crate) fn new(nodes: &'a [NodeView], rule: Rule) -> Self {
        Self { nodes, rule }
    }

    pub(crate) fn place(&self, id: DatanodeId) -> Place {
        NodeView::find(self.nodes, id).map_or_else(Place::default, |node| node.place)
    }

    /// Returns the places of the holders, except that of `id`.
    pub(crate) fn places(&self, holders: &[DatanodeId], id: Option<DatanodeId>) -> Vec<Place> {
        let others = holders.iter().filter(|it| Some(**it) != id);
        others.map(|it| self.place(*it)).collect()
    }

    /// See [`Rule::crowding`]. `id` is or becomes a holder.
    pub(crate) fn crowding(&self, holders: &[DatanodeId], id: DatanodeId) -> [usize; 3] {
        self.rule
            .crowding(&self.places(holders, Some(id)), self.place(id))
    }

    /// Whether a domain exceeds its limit.
    pub(crate) fn is_crowded(&self, holders: &[DatanodeId]) -> bool {
        !self.rule.allows(&self.places(holders, None))
    }

    /// Picks a further holder: the candidate with the lowest `key` in the least crowded domains.
    pub(crate) fn target<'n, K: Ord>(
        &self,
        holders: &[DatanodeId],
        candidates: impl Iterator<Item = &'n NodeView>,
        key: impl Fn(&NodeView) -> K,
    ) -> Option<DatanodeId> {
        let places = self.places(holders, None);
        candidates
            .filter(|node| !holders.contains(&node.id))
            .min_by_key(|node| (self.rule.crowding(&places, node.place), key(node)))
            .map(|node| node.id)
    }

    /// Returns the most crowded holder for which a writable datanode would be a better place.
    pub(crate) fn misplaced(&self, holders: &[DatanodeId]) -> Option<DatanodeId> {
        if !self.is_crowded(holders) {
            return None;
        }
        let mut worst = holders.to_vec();
        worst.sort_by_cached_key(|id| std::cmp::Reverse(self.crowding(holders, *id)));
        worst.into_iter().find(|id| {
            let (others, own) = (self.places(holders, Some(*id)), self.crowding(holders, *id));
            let is_better = |it: &NodeView| {
                it.is_writable()
                    && !holders.contains(&it.id)
                    && self.rule.crowding(&others, it.place) < own
            };
            own != [0; 3] && self.nodes.iter().any(is_better)
        })
    }

    /// Returns the source and the target of a move that improves a misplaced container.
    pub(crate) fn correction<'n, K: Ord>(
        &self,
        holders: &[DatanodeId],
        candidates: impl Iterator<Item = &'n NodeView>,
        key: impl Fn(&NodeView) -> K,
    ) -> Option<(DatanodeId, DatanodeId)> {
        let source = self.misplaced(holders)?;
        let others = Vec::from_iter(holders.iter().copied().filter(|it| *it != source));
        let target = self.target(&others, candidates, key)?;
        (self.crowding(&others, target) < self.crowding(&others, source))
            .then_some((source, target))
    }
}

#[cfg(test)]
pub(crate) mod tests;
