//! ReconcileContainer: completes a stale or damaged replica in place. Idempotent.

use ozone_proto::scm::ReconcileContainer;

use crate::error::OpResult;
use crate::node::Node;
use crate::peer::{PEER_PORT, address};
use crate::repair::reconcile;

pub(super) async fn run(node: &Node, command: ReconcileContainer) -> OpResult<()> {
    let peers = command.peers.iter().map(|peer| address(peer, PEER_PORT));
    let peers = peers.collect::<OpResult<_>>()?;
    reconcile(node, command.container_id, peers).await
}
