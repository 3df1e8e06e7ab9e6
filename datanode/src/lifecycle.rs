//! Closes and deletes containers, for both client and SCM commands.

use std::sync::Arc;

use crate::container::State;
use crate::error::OpResult;
use crate::io::Lane;
use crate::node::{Node, on_container, run_blocking};
use crate::pipeline;

/// Closes a container. The pipeline leader closes it through the log; a follower only stops accepting writes. Without a
/// pipeline, the replica is quasi-closed locally, or closed if `force` is set. So is a unit, which has no log.
pub(crate) async fn close(node: &Arc<Node>, id: i64, force: bool) -> OpResult<()> {
    let container = node.containers.get(id)?;
    match (container.state(), force) {
        (State::Closed, _) | (State::QuasiClosed, false) => return Ok(()),
        (State::QuasiClosed, true) => return finish(node, &container, State::Closed).await,
        _ => {}
    }
    let Ok(pipeline) = node.pipelines.get(&container.pipeline_id()) else {
        node.pipelines.check_no_unreadable_log(&container)?;
        let state = if force || container.unit().is_some() {
            State::Closed
        } else {
            State::QuasiClosed
        };
        return finish(node, &container, state).await;
    };
    // A leader with a full disk must still let the others close.
    let begun = on_container(&container, Lane::Write, |container| container.begin_close()).await;
    node.containers.mark_changed(id);
    if pipeline.group.is_leader() {
        pipeline::close_in_log(&pipeline, id).await?;
    }
    begun
}

async fn finish(
    node: &Arc<Node>,
    container: &Arc<crate::container::Container>,
    state: State,
) -> OpResult<()> {
    on_container(container, Lane::Sync, move |container| {
        container.close(state)
    })
    .await?;
    node.containers.mark_changed(container.id());
    Ok(())
}

/// Leaves a pipeline and quasi-closes its remaining open containers. SCM then compares their replicas.
pub(crate) async fn close_pipeline(node: &Arc<Node>, id: &str) -> OpResult<()> {
    pipeline::leave(node, id).await?;
    let mut done = Ok(());
    for container in node.containers.list() {
        let open = matches!(container.state(), State::Open | State::Closing);
        if open && container.unit().is_none() && container.pipeline_id() == id {
            // Continue after a failure, so that the other containers still close.
            done = done.and(finish(node, &container, State::QuasiClosed).await);
        }
    }
    done
}

/// Deletes a replica. Flushes the pipelines first, so that log replay does not touch the container again.
pub(crate) async fn delete(node: &Arc<Node>, id: i64, force: bool) -> OpResult<()> {
    let container = node.containers.get(id)?;
    node.pipelines.check_replayed(Some(&container))?;
    let node = node.clone();
    run_blocking(move || {
        node.pipelines.flush()?;
        node.containers.delete(id, force)
    })
    .await
}
