//! Conflicts between UUIDs and addresses: a reinstalled datanode has a new UUID at an old address, and a clone has an
//! old UUID at a new address.

use std::time::Duration;

use ozone_proto::hdds::DatanodeDetailsProto;

use super::OperationalState;

/// Heartbeat intervals of silence after which a UUID may move to another address.
const SILENT_INTERVALS: u32 = 2;

/// Whether another datanode has taken this one's address, or its host was removed. The mark is part of the stored details,
/// so it survives restarts of SCM, and the datanode's next registration removes it.
pub(crate) fn is_replaced(details: &DatanodeDetailsProto) -> bool {
    details.persisted_op_state() == OperationalState::Decommissioned
}

pub(super) fn mark_replaced(details: &mut DatanodeDetailsProto) {
    details.set_persisted_op_state(OperationalState::Decommissioned);
}

/// One run of a datanode.
#[derive(Debug, Clone, Copy)]
pub(super) struct Process {
    incarnation: u64,
    /// Monotonic time of its first registration.
    pub(super) since: Duration,
}

impl Process {
    /// Returns `known` if it has this incarnation, or else a process that is new at `now`.
    pub(super) fn seen(known: Option<Self>, incarnation: u64, now: Duration) -> Self {
        let same = known.filter(|known| known.incarnation == incarnation);
        same.unwrap_or(Self {
            incarnation,
            since: now,
        })
    }

    /// Judges this process's claim to a UUID whose holder at `address` sent its last heartbeat at `heard`.
    pub(super) fn claim(
        self,
        address: String,
        heard: Duration,
        interval: Duration,
        now: Duration,
    ) -> Claim {
        let patience = interval * SILENT_INTERVALS;
        if now >= heard + patience {
            Claim::Granted
        } else if heard > self.since + patience {
            Claim::Duplicate(address)
        } else {
            Claim::Undecided(address)
        }
    }
}

/// Whether a process may register with its UUID. The values are the address of the present holder.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Granted,
    /// The holder may have stopped only just now.
    Undecided(String),
    /// The holder keeps sending heartbeats.
    Duplicate(String),
}
