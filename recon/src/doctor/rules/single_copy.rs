//! New data gets one copy, although the cluster could store three.

use ozone_proto::hdds::NodeOperationalState;

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let datanodes = seen
        .datanodes()
        .filter(|node| !node.is_dead() && node.state() == NodeOperationalState::InService)
        .count();
    if datanodes < 3 || seen.om().is_none_or(|om| om.default_replication != 1) {
        return Vec::new();
    }
    let cause = format!(
        "ozone.server.default.replication is ONE, although {datanodes} datanodes are in service"
    );
    let effect = "the loss of one disk loses data. Set the key to THREE and restart the OMs; then copy existing files anew";
    let command =
        "ozone getconf confKey ozone.server.default.replication   # on the host of each OM";
    let finding = Finding::new(Warning, "new files are stored only once").cause(cause);
    vec![finding.effect(effect).command(command)]
}
