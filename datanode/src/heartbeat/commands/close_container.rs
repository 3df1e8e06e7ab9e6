//! CloseContainer: stops writes to a container.

use std::sync::Arc;

use ozone_proto::scm::CloseContainer;

use crate::container::State;
use crate::error::OpResult;
use crate::lifecycle;
use crate::node::Node;
use crate::pipeline::close_in_log;

pub(super) async fn run(node: &Arc<Node>, command: CloseContainer) -> OpResult<()> {
    let id = command.container_id;
    let is_writable = node
        .containers
        .find(id)
        .is_some_and(|it| it.state() <= State::Closing);
    // The other members can close only through the log, also if the leader's replica is lost or closed.
    if !is_writable
        && !command.force
        && let Ok(pipeline) = node.pipelines.get(&command.pipeline_id)
        && pipeline.group.is_leader()
    {
        return close_in_log(&pipeline, id).await;
    }
    lifecycle::close(node, id, command.force).await
}
