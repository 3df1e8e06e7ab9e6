//! No pipeline takes data with the default replication.

use ozone_model::Redundancy;
use ozone_proto::hdds::{NodeOperationalState, Pipeline, PipelineState};

use super::counted;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

fn has_quorum(seen: &Observation, pipeline: &Pipeline) -> bool {
    let heard = seen.datanodes().filter(|node| !node.is_silent());
    let members = heard.filter(|node| {
        pipeline
            .members
            .iter()
            .any(|member| member.uuid() == node.uuid())
    });
    members.count() > pipeline.members.len() / 2
}

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let Some((om, status)) = seen
        .om()
        .zip(seen.status().filter(|status| !status.safe_mode))
    else {
        return Vec::new();
    };
    let copies = om.default_replication;
    let takes_data = |pipeline: &Pipeline| {
        let is_open = matches!(
            pipeline.state(),
            PipelineState::PipelineOpen | PipelineState::PipelineAllocated
        );
        is_open
            && Redundancy::of_pipeline(pipeline).nodes() as u32 == copies
            && has_quorum(seen, pipeline)
    };
    if status.pipelines.iter().any(takes_data) {
        return Vec::new();
    }
    let usable = seen
        .datanodes()
        .filter(|node| !node.is_silent() && node.state() == NodeOperationalState::InService)
        .count() as u64;
    let (cause, command) = match usable < u64::from(copies) {
        true => (
            format!(
                "ozone.server.default.replication needs {}, and SCM has {usable} in service",
                counted(copies.into(), "datanode")
            ),
            "ozone admin datanode list",
        ),
        false => (
            "each pipeline is closed, deactivated, or has lost most of its datanodes".to_owned(),
            "ozone admin pipeline list",
        ),
    };
    let finding = Finding::new(Critical, "no pipeline is open for new data").cause(cause);
    vec![
        finding
            .effect("files of over a few KiB cannot be written")
            .command(command),
    ]
}
