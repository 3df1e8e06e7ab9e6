//! CreateUnit: creates an open unit of a striped container. Idempotent.

use std::sync::Arc;

use ozone_proto::scm::CreateUnit;

use crate::container::NewContainer;
use crate::error::OpResult;
use crate::node::{Node, run_blocking};
use crate::unit::Unit;

pub(super) async fn run(node: &Arc<Node>, command: CreateUnit) -> OpResult<()> {
    let new = NewContainer {
        unit: Some(Unit::parse(command.scheme.as_ref(), command.replica_index)?),
        ..node.new_container(command.container_id, &command.pipeline_id, 0)
    };
    let node = node.clone();
    run_blocking(move || {
        let created = node.containers.create(node.volumes()?, &new);
        let container = created.or_else(|error| node.containers.find(new.id).ok_or(error))?;
        container.check_index(command.replica_index.cast_signed())
    })
    .await
}
