//! Some containers have fewer copies or units than they should.

use super::host_down::DownHosts;
use super::{containers, lost_copies};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let short = seen
        .survey()
        .and_then(|survey| survey.under_replicated.as_ref())
        .filter(|_| !DownHosts::of(seen).explain_copies(seen));
    let finding = short.map(|sample| {
        Finding::new(Warning, format!("there are too few copies of {}", containers(sample)))
            .cause(lost_copies(seen))
            .effect("the data in these containers survives fewer failures. SCM copies or reconstructs it if another datanode has room")
            .command("ozone admin container report")
    });
    finding.into_iter().collect()
}
