//! There is no current evidence that all data has its copies.

use ozone_proto::scm::Survey;

use super::host_down::DownHosts;
use super::{containers, lost_copies};
use crate::cluster::{Datanode, Observation};
use crate::doctor::Finding;
use crate::doctor::Severity::{Critical, Warning};

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let (subject, cause) = match &seen.survey {
        // Without a leading SCM, another rule has a finding.
        _ if seen.scm().is_none() => return Vec::new(),
        Some(Ok(survey))
            if is_out_of_reach(survey) && seen.status().is_some_and(|it| !it.safe_mode) =>
        {
            return vec![
                Finding::new(Critical, "too few datanodes answer to read all data")
                    .cause(lost_copies(seen))
                    .effect("reads of some files wait until these datanodes return. `ozone admin fsck` names the files")
                    .command("ozone admin datanode list"),
            ];
        }
        Some(Ok(_)) if DownHosts::of(seen).explain_copies(seen) => return Vec::new(),
        Some(Ok(survey)) => match &survey.unconfirmed {
            Some(sample) => (containers(sample), cause_of(seen, survey)),
            None => return Vec::new(),
        },
        Some(Err(failure)) => (
            "the data".to_owned(),
            format!("counting the copies has failed: {failure}"),
        ),
        None => (
            "the data".to_owned(),
            "SCM is still counting the copies".to_owned(),
        ),
    };
    vec![
        Finding::new(
            Warning,
            format!("not all copies of {subject} are confirmed"),
        )
        .cause(cause)
        .effect(
            "the data may survive fewer failures than it should. Do not stop any more datanodes",
        )
        .command("ozone admin datanode list"),
    ]
}

fn cause_of(seen: &Observation, survey: &Survey) -> String {
    let is_searching = |node: &Datanode<'_>| survey.searching.iter().any(|it| it == node.uuid());
    if let Some(node) = seen.datanodes().find(is_searching) {
        return format!(
            "{node} has not finished its search for lost block files, which can take minutes after a start: run the doctor again later"
        );
    }
    let all_answer = seen
        .expected_datanodes()
        .all(|it| seen.probe_failure(it).is_none());
    match seen
        .containers("QUASI_CLOSED_STUCK")
        .and_then(|it| it.ids.first())
    {
        Some(id) if all_answer => format!(
            "the last writes of container {id} may exist only on datanodes that have left the cluster. Start one of them, or \
             accept that loss with `ozone admin container abandon --force {id}`"
        ),
        _ => lost_copies(seen),
    }
}

/// Whether a container is unreadable, although none is missing or damaged.
fn is_out_of_reach(survey: &Survey) -> bool {
    survey.fewest_copies == Some(0)
        && !survey.unreachable.is_empty()
        && survey.searching.is_empty()
        && survey.missing.is_none()
        && survey.damaged.is_none()
}
