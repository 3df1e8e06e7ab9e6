//! DeleteContainer: removes this replica. Idempotent.

use std::sync::Arc;

use ozone_proto::scm::DeleteContainer;

use crate::error::OpResult;
use crate::pipeline::Pipelines;
use crate::storage::Storage;

pub(super) async fn run(
    storage: &Storage,
    pipelines: &Arc<Pipelines>,
    command: DeleteContainer,
) -> OpResult<()> {
    match storage.containers().find(command.container_id) {
        Some(_) => {
            pipelines
                .delete_container(command.container_id, command.force)
                .await
        }
        None => Ok(()),
    }
}
