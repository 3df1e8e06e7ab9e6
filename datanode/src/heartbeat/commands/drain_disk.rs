//! DrainDisk: marks a volume for the disk balancer to empty, or removes the mark. Idempotent.

use ozone_proto::scm::DrainDisk;

use crate::error::{OpError, OpResult};
use crate::node::{Node, run_blocking};

pub(super) async fn run(node: &Node, command: DrainDisk) -> OpResult<()> {
    let DrainDisk {
        storage_uuid,
        cancel,
    } = command;
    let found = node
        .volumes()?
        .iter()
        .find(|it| it.storage_id() == storage_uuid);
    let volume = found
        .ok_or_else(|| OpError::malformed(format!("disk {storage_uuid} is not in service")))?;
    run_blocking(move || volume.set_draining(!cancel)).await
}
