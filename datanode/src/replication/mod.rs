//! Restores and moves replicas: copies of whole containers, repairs of blocks, and reconstruction of units.
//!
//! All of them share one [`RepairBandwidth`].

mod bandwidth;
mod export;
mod import;
mod local;
mod reconstruction;
mod repair;

use std::sync::Arc;

use crate::peer::Peers;
use crate::storage::Storage;
use crate::tokens::Tokens;

pub(crate) use self::bandwidth::RepairBandwidth;
pub(crate) use self::reconstruction::{Reconstructor, Source, Target};
pub(crate) use self::repair::Repairer;

/// Copies whole containers: to and from other datanodes, and between the volumes of this one.
pub(crate) struct Replicator {
    storage: Arc<Storage>,
    peers: Arc<Peers>,
    tokens: Arc<Tokens>,
    bandwidth: Arc<RepairBandwidth>,
}

impl Replicator {
    pub(crate) fn new(
        storage: Arc<Storage>,
        peers: Arc<Peers>,
        tokens: Arc<Tokens>,
        bandwidth: Arc<RepairBandwidth>,
    ) -> Self {
        Self {
            storage,
            peers,
            tokens,
            bandwidth,
        }
    }
}
