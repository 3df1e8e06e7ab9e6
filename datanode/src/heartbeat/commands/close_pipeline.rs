//! ClosePipeline: leaves a Raft group and removes its log.

use std::sync::Arc;

use ozone_proto::scm::ClosePipeline;

use crate::error::OpResult;
use crate::pipeline::Pipelines;

pub(super) async fn run(pipelines: &Arc<Pipelines>, command: ClosePipeline) -> OpResult<()> {
    pipelines.close_pipeline(&command.pipeline_id).await
}
