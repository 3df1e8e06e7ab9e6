//! CloseContainer: stops writes to a container.

use ozone_proto::scm::CloseContainer;

use crate::container::State;
use crate::error::OpResult;
use crate::pipeline::{Pipelines, close_in_log};
use crate::storage::Storage;

pub(super) async fn run(
    storage: &Storage,
    pipelines: &Pipelines,
    command: CloseContainer,
) -> OpResult<()> {
    let id = command.container_id;
    let is_writable = storage
        .containers()
        .find(id)
        .is_some_and(|it| it.state() <= State::Closing);
    // The other members can close only through the log, also if the leader's replica is lost or closed.
    if !is_writable
        && !command.force
        && let Ok(pipeline) = pipelines.get(&command.pipeline_id)
        && pipeline.group.is_leader()
    {
        return close_in_log(&pipeline, id).await;
    }
    pipelines.close_container(id, command.force).await
}
