//! A decommission or a maintenance cannot complete.

use crate::Action;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let blocked = seen.datanodes().filter(|node| {
        seen.scm()
            .is_some_and(|scm| scm.blocked.iter().any(|id| id == node.uuid()))
    });
    blocked
        .map(|node| {
            Finding::new(Warning, format!("the drain of {node} cannot finish"))
                .about(node)
                .cause("too few other datanodes are in service to take its copies")
                .effect("this datanode must not be switched off. Add another datanode, or return this one to service")
                .command(format!("ozone admin datanode recommission {}", node.uuid()))
                .action(
                    "Return it to service",
                    Action::Recommission {
                        datanode: node.uuid().to_owned(),
                    },
                )
        })
        .collect()
}
