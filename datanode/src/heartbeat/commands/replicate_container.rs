//! ReplicateContainer: copies a closed container to another datanode.

use ozone_proto::scm::ReplicateContainer;

use crate::error::{OpError, OpResult};
use crate::peer::{PEER_PORT, address};
use crate::replication::Replicator;

pub(super) async fn run(replicator: &Replicator, command: ReplicateContainer) -> OpResult<()> {
    let target = command
        .target
        .ok_or_else(|| OpError::malformed("no target"))?;
    let address = address(&target, PEER_PORT)?;
    replicator
        .export_container(command.container_id, &address, command.yields)
        .await
}
