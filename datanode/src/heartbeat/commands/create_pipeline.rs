//! CreatePipeline: joins a new Raft group, or updates the addresses of its members.

use ozone_proto::scm::CreatePipeline;

use crate::error::{OpError, OpResult};
use crate::pipeline::Pipelines;

pub(super) async fn run(pipelines: &Pipelines, command: CreatePipeline) -> OpResult<()> {
    let info = command
        .pipeline
        .ok_or_else(|| OpError::malformed("no pipeline"))?;
    pipelines.create(info).await
}
