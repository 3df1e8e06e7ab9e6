//! ReconcileContainer: completes a stale or damaged replica in place. Idempotent.

use ozone_proto::scm::ReconcileContainer;

use crate::error::OpResult;
use crate::peer::{PEER_PORT, address};
use crate::replication::Repairer;

pub(super) async fn run(repairer: &Repairer, command: ReconcileContainer) -> OpResult<()> {
    let peers = command.peers.iter().map(|peer| address(peer, PEER_PORT));
    let peers = peers.collect::<OpResult<_>>()?;
    repairer.reconcile(command.container_id, peers).await
}
