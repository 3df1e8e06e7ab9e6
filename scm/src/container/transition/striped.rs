//! The transitions in which a striped container differs.
//!
//! A write needs all units. So each unit has all acknowledged blocks, and the first one that closes ends the writes.

use ozone_proto::hdds::LifeCycleState::{Closed, Closing, Deleting, Open};
use ozone_proto::scm::ReplicaState;

use super::{Action, ContainerView};

impl ContainerView<'_> {
    /// Returns `None` where the rules for replicas apply.
    pub(super) fn decide_striped(&self) -> Option<Vec<Action>> {
        let state = self.container.state;
        if !self.container.is_striped() || state == Open {
            return None;
        }
        let open = self.replicas.iter().filter(|it| it.is_unclosed());
        let closes: Vec<_> = open
            .map(|it| Action::Close {
                node: it.node,
                force: true,
            })
            .collect();
        let has_ended = self.has(ReplicaState::ReplicaClosed)
            || (closes.is_empty() && !self.replicas.is_empty());
        match state {
            Closing if has_ended => Some(vec![Self::to(Closed, self.replicas.iter())]),
            Closed if closes.is_empty() && self.has_only_empty_units() => {
                Some(vec![Self::to(Deleting, [].iter())])
            }
            Closed => Some(closes),
            // The units of an abandoned container go with their last blocks. An earlier command would only fail.
            Deleting
                if closes.is_empty() && !self.container.emptied && !self.replicas.is_empty() =>
            {
                let empty = self.replicas.iter().filter(|it| it.empty);
                Some(
                    empty
                        .map(|it| Action::Delete {
                            node: it.node,
                            force: false,
                        })
                        .collect(),
                )
            }
            _ => (!closes.is_empty()).then_some(closes),
        }
    }

    /// If there were blocks, a few empty units prove nothing: they may have lost their rows.
    fn has_only_empty_units(&self) -> bool {
        let closed = || self.in_state(ReplicaState::ReplicaClosed);
        let is_explained = match self.container.blocks {
            0 => closed().next().is_some(),
            _ => {
                self.container.distinct(closed()) >= self.container.replication.quorum()
                    && closed().any(|it| it.delete_transaction > 0)
            }
        };
        is_explained && self.replicas.iter().all(|it| it.empty)
    }
}
