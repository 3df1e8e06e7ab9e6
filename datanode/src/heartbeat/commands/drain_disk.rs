//! DrainDisk: marks a volume for the disk balancer to empty, or removes the mark. Idempotent.

use ozone_proto::scm::DrainDisk;

use crate::error::{OpError, OpResult};
use crate::storage::Storage;
use crate::volume::run_blocking;

pub(super) async fn run(storage: &Storage, command: DrainDisk) -> OpResult<()> {
    let DrainDisk {
        storage_uuid,
        cancel,
    } = command;
    let found = storage
        .volumes()?
        .iter()
        .find(|it| it.storage_id() == storage_uuid);
    let volume = found
        .ok_or_else(|| OpError::malformed(format!("disk {storage_uuid} is not in service")))?;
    run_blocking(move || volume.set_draining(!cancel)).await
}
