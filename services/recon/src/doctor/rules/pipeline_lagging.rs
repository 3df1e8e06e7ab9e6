//! A member of an open pipeline does not apply its commits.

use std::collections::HashMap;

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut lagging: HashMap<&str, Vec<&str>> = HashMap::new();
    for member in seen.survey().into_iter().flat_map(|survey| &survey.lagging) {
        lagging
            .entry(&member.datanode_uuid)
            .or_default()
            .push(&member.pipeline_id);
    }
    // The others have a finding of their own.
    let unnamed = seen
        .datanodes()
        .filter(|node| node.may_be_off() || seen.probe_failure(*node).is_none());
    unnamed
        .filter_map(|node| Some((node, lagging.get(node.uuid())?.join(", "))))
        .map(|(node, pipelines)| {
            Finding::new(
                Warning,
                format!("{node} does not follow pipeline {pipelines}"),
            )
            .about(node)
            .cause(
                "it is off, its disk is slow or has failed, or it cannot reach the other members",
            )
            .effect(
                "new data gets too few copies until the datanode catches up, or SCM replaces the pipeline",
            )
            .command("ozone admin pipeline list")
        })
        .collect()
}
