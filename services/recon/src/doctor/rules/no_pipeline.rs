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
    let Some((redundancy, status)) = seen
        .default_redundancy()
        .zip(seen.status().filter(|status| !status.safe_mode))
    else {
        return Vec::new();
    };
    let copies = redundancy.staged().nodes() as u64;
    let takes_data = |pipeline: &Pipeline| {
        let is_open = matches!(
            pipeline.state(),
            PipelineState::PipelineOpen | PipelineState::PipelineAllocated
        );
        is_open && Redundancy::of_pipeline(pipeline) == redundancy && has_quorum(seen, pipeline)
    };
    let usable = seen
        .datanodes()
        .filter(|node| !node.is_silent() && node.state() == NodeOperationalState::InService)
        .count() as u64;
    let is_writable = match redundancy.scheme() {
        // Any write can be staged, and SCM opens a pipeline for that on demand.
        Some(_) => usable >= copies,
        None => status.pipelines.iter().any(takes_data),
    };
    if is_writable {
        return Vec::new();
    }
    let (cause, command) = match usable < copies {
        true => (
            format!(
                "the setting ozone.server.default.replication needs {}, and SCM has {usable} in service",
                counted(copies, "datanode")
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
            .effect("files larger than a few KiB cannot be written")
            .command(command),
    ]
}
