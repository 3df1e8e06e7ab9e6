//! A mirror has completed no round for too long, has skipped files, or its snapshot has lost its hold.

use ozone_proto::monitor::{LeaderReport, MirrorLag};

use super::{size, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    seen.om()
        .into_iter()
        .flat_map(|om| om.mirrors.iter().map(move |mirror| finding(om, mirror)))
        .collect()
}

fn finding(om: &LeaderReport, mirror: &MirrorLag) -> Finding {
    let MirrorLag {
        bucket,
        snapshot,
        hold,
        ..
    } = mirror;
    let side = if mirror.is_target { "into" } else { "of" };
    if mirror.skipped > 0 {
        let problem = format!(
            "a mirror {side} {bucket} has skipped {} of its files",
            mirror.skipped
        );
        let finding = Finding::new(Warning, problem)
            .about(bucket)
            .effect("the target has an older version of these files, or none. Each sync run lists them and tries again");
        return match mirror.is_target {
            true => finding
                .cause("the files are unreadable at the source, or exceed the target's quota")
                .command(format!("ozone mirror status {bucket}")),
            false => finding
                .cause("the files are unreadable in this cluster, or damaged in the S3 store")
                .command("ozone admin fsck --deep"),
        };
    }
    let problem = format!("a mirror {side} {bucket} lags by {}", time(mirror.lag_ms));
    let finding = Finding::new(Warning, problem).about(bucket);
    if mirror.is_released {
        return finding
            .cause(format!(
                "the hold on its snapshot {snapshot} has been released"
            ))
            .effect("the next sync run needs that snapshot. Delete it only if you want to end the mirror")
            .command(format!(
                "ozone sh snapshot hold {bucket} {snapshot} --name {hold}"
            ));
    }
    let finding = finding.cause(
        "`ozone mirror run` has stopped, is failing, or is too slow for ozone.om.mirror.max.lag",
    );
    if mirror.is_target {
        return finding
            .effect("a failover would lose the changes since the last complete sync run")
            .command(format!("ozone mirror status {bucket}"));
    }
    let held = om.snapshots.iter().find(|it| it.bucket == *bucket);
    finding
        .effect(format!(
            "the target lacks the changes since the last complete sync run, and the bucket's snapshots hold {}. Run the mirror again, or end it by releasing and deleting its snapshot",
            size(held.map_or(0, |it| it.bytes))
        ))
        .command(format!("ozone sh snapshot info {bucket} {snapshot}"))
}
