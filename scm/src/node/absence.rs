//! The operational state of a datanode, which administrators set, unlike its health.

pub(crate) use ozone_proto::hdds::NodeOperationalState as OperationalState;

/// A decommission or a maintenance. Part of the datanode's row.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Absence {
    /// Any state but `IN_SERVICE`.
    #[prost(enumeration = "OperationalState", tag = "1")]
    pub(crate) state: i32,
    /// When the administrator asked for it, in ms since the epoch.
    #[prost(uint64, tag = "2")]
    pub(crate) since_ms: u64,
    /// When a maintenance ends by itself, in ms since the epoch.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) until_ms: Option<u64>,
    /// Whether its host was removed. It then counts as dead as soon as it is silent.
    #[prost(bool, tag = "4")]
    pub(crate) removed: bool,
}

impl Absence {
    /// Returns the state that follows once the datanode is drained, or `None` if it is drained.
    pub(crate) fn goal(self) -> Option<OperationalState> {
        match self.state() {
            OperationalState::Decommissioning => Some(OperationalState::Decommissioned),
            OperationalState::EnteringMaintenance => Some(OperationalState::InMaintenance),
            _ => None,
        }
    }
}

pub(crate) fn is_decommission(state: OperationalState) -> bool {
    matches!(
        state,
        OperationalState::Decommissioning | OperationalState::Decommissioned
    )
}

pub(crate) fn is_maintenance(state: OperationalState) -> bool {
    matches!(
        state,
        OperationalState::EnteringMaintenance | OperationalState::InMaintenance
    )
}
