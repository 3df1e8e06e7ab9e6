//! Data has one copy, although the cluster has several datanodes.

use ozone_model::Redundancy;
use ozone_proto::hdds::NodeOperationalState;

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let datanodes = seen
        .datanodes()
        .filter(|node| !node.is_dead() && node.state() == NodeOperationalState::InService)
        .count();
    let is_raised = seen.scm().is_some_and(|scm| scm.min_replication > 1);
    if is_raised || datanodes < 3 || seen.default_redundancy() != Some(Redundancy::ONE) {
        return stored_once(seen)
            .filter(|_| datanodes > 1)
            .into_iter()
            .collect();
    }
    let cause = format!(
        "ozone.server.default.replication is ONE, although {datanodes} datanodes are in service"
    );
    let effect = "the loss of one disk loses data. Change this setting and ozone.scm.min.replication to THREE, and restart the OMs and SCMs";
    let command =
        "ozone getconf confKey ozone.server.default.replication   # on the host of each OM";
    let finding = Finding::new(Warning, "new files are stored only once").cause(cause);
    vec![finding.effect(effect).command(command)]
}

/// Only a notice, because the factor may be deliberate.
fn stored_once(seen: &Observation) -> Option<Finding> {
    let survey = seen.survey()?;
    let lacks_copies = survey.under_replicated.is_some() || survey.unconfirmed.is_some();
    (survey.fewest_copies == Some(1) && !lacks_copies).then(|| {
        Finding::new(Notice, "some files are stored only once")
            .cause("they were written with the replication ONE")
            .effect("the loss of one disk loses them. Set ozone.scm.min.replication to THREE, and restart the SCMs")
            .command("ozone admin container list")
    })
}
