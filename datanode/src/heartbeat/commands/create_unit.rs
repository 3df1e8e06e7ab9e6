//! CreateUnit: creates an open unit of a striped container. Idempotent.

use std::sync::Arc;

use ozone_proto::scm::CreateUnit;

use crate::container::NewContainer;
use crate::error::OpResult;
use crate::storage::Storage;
use crate::unit::Unit;
use crate::volume::run_blocking;

pub(super) async fn run(storage: &Arc<Storage>, command: CreateUnit) -> OpResult<()> {
    let new = NewContainer {
        unit: Some(Unit::parse(command.scheme.as_ref(), command.replica_index)?),
        ..storage.new_container(command.container_id, &command.pipeline_id, 0)
    };
    let storage = storage.clone();
    run_blocking(move || {
        let created = storage.containers().create(storage.volumes()?, &new);
        let container = created.or_else(|error| storage.containers().find(new.id).ok_or(error))?;
        container.check_index(command.replica_index.cast_signed())
    })
    .await
}
