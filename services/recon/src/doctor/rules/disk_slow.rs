//! A disk completes its fsyncs, but slowly.

use ozone_proto::monitor::Timing;

use super::{DATANODE_WARNING_MS, MEMBER_WARNING_MS, datanode_reports, slowness};
use crate::cluster::Observation;
use crate::doctor::Finding;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let members = seen
        .replicas()
        .map(|(member, it)| (member.to_string(), &it.fsyncs, MEMBER_WARNING_MS));
    let datanodes = datanode_reports(seen)
        .map(|(node, it)| (node.to_string(), &it.fsyncs, DATANODE_WARNING_MS));
    let mut findings = Vec::new();
    for (server, disks, warning_ms) in members.chain(datanodes) {
        findings.extend(
            disks
                .iter()
                .filter_map(|it| finding(&server, it, warning_ms)),
        );
    }
    findings
}

fn finding(server: &str, disk: &Timing, warning_ms: u64) -> Option<Finding> {
    let ms = disk.micros / 1000;
    let problem = format!("the disk {} of {server} is slow", disk.name);
    let cause = format!("a durable write takes {ms} ms: the device is busy, throttled or failing");
    let finding = Finding::new(slowness(ms, warning_ms)?, problem)
        .about_disk(server, &disk.name)
        .cause(cause)
        .effect("writes that need this server take that much longer")
        .command(format!("iostat -x 1 3   # on the host of {server}"));
    Some(finding)
}
