//! What decisions know of a datanode.

use ozone_common::ids::DatanodeId;
use ozone_placement::Place;

use super::{Health, OperationalState, is_decommission};

/// A snapshot of a datanode's state, as input for decisions.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeView {
    pub(crate) id: DatanodeId,
    pub(crate) health: Health,
    /// Whether the datanode has registered since SCM started.
    pub(crate) registered: bool,
    /// Free space in bytes.
    pub(crate) remaining: u64,
    /// Replicated, so the registry knows it only for a replaced datanode: see [`crate::cluster::ClusterMap::node_views`].
    pub(crate) state: OperationalState,
    pub(crate) place: Place,
    /// By class, whether a disk is not full.
    pub(crate) has_room: [bool; 2],
}

impl NodeView {
    /// Whether the datanode answers.
    pub(crate) fn is_usable(&self) -> bool {
        self.registered && self.health == Health::Healthy
    }

    /// Whether the datanode is away, and no administrator has given it up.
    pub(crate) fn may_return(&self) -> bool {
        !self.is_usable() && !is_decommission(self.state)
    }

    /// Whether the datanode may receive new data.
    pub(crate) fn is_writable(&self) -> bool {
        self.is_usable() && self.state == OperationalState::InService
    }

    /// Finds a datanode in a list that is sorted by id.
    pub(crate) fn find(nodes: &[Self], id: DatanodeId) -> Option<&Self> {
        let index = nodes.binary_search_by_key(&id, |node| node.id);
        nodes.get(index.ok()?)
    }
}
