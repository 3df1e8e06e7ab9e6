//! Runs a PutBlock at the leader of its pipeline, because a Hadoop client follows no redirect.

use std::time::Duration;

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, PutBlockRequestProto, Result as Code, Type,
};

use crate::error::{OpError, OpResult};
use crate::ops::{Call, Turn, put_block};
use crate::pipeline::Pipeline;

/// How long a command waits for a leader. The client gives up after 30 s.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Commits at the leader of `call.pipeline`, through elections. Another leader gets the client's own `token`, and
/// exchanges it itself.
pub(super) async fn to_leader(
    call: &Call,
    token: Option<&str>,
    put: PutBlockRequestProto,
) -> OpResult<Response> {
    let clock = &call.dispatcher.clock;
    let deadline = clock.monotonic() + LEADER_TIMEOUT;
    while clock.monotonic() < deadline {
        let pipeline = call.dispatcher.pipelines.get(&call.pipeline)?;
        // A member with a fault learns of no leader, and refuses the command itself.
        let outcome = if pipeline.group.is_leader() || pipeline.fault().is_some() {
            Some(here(call, put.clone()).await)
        } else {
            remote(call, &pipeline, token, put.clone()).await
        };
        match outcome {
            Some(Err(OpError {
                code: Code::PipelineNotLeader,
                ..
            }))
            | None => clock.sleep(RETRY_DELAY).await,
            Some(outcome) => return outcome,
        }
    }
    let text = format!(
        "pipeline {} has no leader: start a majority of its datanodes",
        call.pipeline
    );
    Err(OpError::new(Code::IoException, text))
}

/// Commits durably, if this datanode is the leader.
pub(super) async fn here(call: &Call, mut put: PutBlockRequestProto) -> OpResult<Response> {
    (put.sync, put.block_data.flags) = (Some(true), None);
    put_block::run(call, put, Turn::default()).await
}

/// Returns `None` if the leader is unknown or does not respond.
async fn remote(
    call: &Call,
    pipeline: &Pipeline,
    token: Option<&str>,
    put: PutBlockRequestProto,
) -> Option<OpResult<Response>> {
    let id = pipeline.group.leader()?.id;
    let leader = pipeline.members.iter().find(|member| member.uuid == id)?;
    let request = ContainerCommandRequestProto {
        cmd_type: Type::PutBlock.into(),
        container_id: call.container,
        datanode_uuid: id.to_string(),
        encoded_token: token.map(str::to_owned),
        body: Some(Request::PutBlock(put)),
        ..Default::default()
    };
    let response = call
        .dispatcher
        .peers
        .command(&leader.details, request)
        .await?;
    Some(match response.result() {
        Code::Success => response
            .body
            .ok_or_else(|| OpError::internal("the leader's response has no body")),
        code => Err(OpError::new(code, response.message())),
    })
}
