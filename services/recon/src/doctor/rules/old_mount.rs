//! A mount speaks an older protocol.

use ozone_proto::CLIENT_VERSION;

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mounts = seen.om().into_iter().flat_map(|om| &om.mounts);
    mounts
        .filter(|mount| (1..CLIENT_VERSION).contains(&mount.protocol))
        .map(|mount| {
            Finding::new(Notice, format!("{} runs an older release", mount.description))
                .about(&mount.description)
                .cause(format!("it has protocol {} instead of {CLIENT_VERSION}: it was not remounted after an upgrade", mount.protocol))
                .effect("it lacks the fixes of this release")
                .command("umount MOUNTPOINT && mount MOUNTPOINT   # on its host, after the upgrade there")
        })
        .collect()
}
