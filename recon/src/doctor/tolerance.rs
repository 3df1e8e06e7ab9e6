//! How many more failures the cluster survives.

use std::fmt;

use serde::Serialize;
use utoipa::ToSchema;

use super::rules::counted;
use crate::cluster::{Observation, Service};

/// Numbers of servers that may fail, whichever they are. `None` if that is unknown.
#[derive(Debug, Clone, Copy, Serialize, ToSchema)]
pub struct Tolerance {
    /// Without loss of data. Writes stop earlier, when no pipeline has a quorum.
    datanodes: Option<u64>,
    /// Without loss of the quorum.
    oms: Option<u64>,
    scms: Option<u64>,
}

impl Tolerance {
    pub(super) fn of(seen: &Observation) -> Self {
        Self {
            datanodes: spare_copies(seen),
            oms: spare_voters(seen, Service::Om),
            scms: spare_voters(seen, Service::Scm),
        }
    }
}

/// A cluster without data is judged by the copies that new data would get.
fn spare_copies(seen: &Observation) -> Option<u64> {
    let of_new_data = || {
        let reachable = seen
            .expected_datanodes()
            .filter(|node| seen.probe_failure(*node).is_none());
        let copies = seen.default_redundancy()?.staged().nodes();
        Some(copies.min(reachable.count()) as u32)
    };
    let survey = seen.survey().filter(|survey| survey.unknown.is_none())?;
    let copies = survey.fewest_copies.or_else(of_new_data)?;
    Some(copies.saturating_sub(1).into())
}

fn spare_voters(seen: &Observation, service: Service) -> Option<u64> {
    let members = &seen.leader(service)?.report.as_ref().ok()?.members;
    let voters = members
        .iter()
        .filter(|it| ["LEADER", "FOLLOWER"].contains(&&*it.role));
    let current = voters.clone().filter(|voter| {
        seen.members().any(|it| {
            it.service == service && it.name == voter.name && it.follows() && !it.is_damaged()
        })
    });
    Some(current.count().saturating_sub(voters.count() / 2 + 1) as u64)
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.datanodes {
            Some(count) => write!(
                f,
                "The data survives the failure of {}",
                counted(count, "more datanode")
            )?,
            None => f.write_str("The copies of the data cannot be counted now")?,
        }
        let that = self.datanodes.map_or("survives the failure", |_| "that");
        match (self.oms, self.scms) {
            (Some(oms), Some(scms)) => write!(
                f,
                ", and the service {that} of {} and {}.",
                counted(oms, "more OM"),
                counted(scms, "more SCM")
            ),
            (None, Some(_)) => f.write_str(". No OM answers as the leader."),
            (Some(_), None) => f.write_str(". No SCM answers as the leader."),
            (None, None) => f.write_str(". No OM and no SCM answers as the leader."),
        }
    }
}
