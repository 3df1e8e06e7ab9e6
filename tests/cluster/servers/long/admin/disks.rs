//! Draining and balancing the disks of a datanode.

use std::path::Path;

use ozone_tests::power::PowerDisk;
use ozone_tests::wait::outlast;
use ozone_tests::{Daemon, blocks};

use ozone_tests::Daemons;
use ozone_tests::wait::wait_for;
use std::time::Duration;

use super::close_containers;
use crate::admin::{
    FILE_SIZE, TIMEOUT, admin, assert_admin_refused, assert_files, await_value, options, uuid,
    write_file,
};

fn set_disks(cluster: &mut Daemons, dirs: &[&Path]) {
    let dirs: Vec<_> = dirs.iter().map(|it| it.to_str().unwrap()).collect();
    cluster.set_datanode_property(1, "hdds.datanode.dir", &dirs.join(","));
}

fn restart_with(cluster: &mut Daemons, dirs: &[&Path]) {
    cluster.kill9(Daemon::Datanode(1));
    set_disks(cluster, dirs);
    cluster.start_one(Daemon::Datanode(1));
    await_value(
        cluster,
        "datanode list",
        "/0/healthyVolumeCount",
        dirs.len(),
    );
}

/// Reads the first files until the number of those in `dir` is as `wanted`.
fn read_until(cluster: &Daemons, dir: &Path, wanted: impl Fn(u64) -> bool) {
    wait_for(TIMEOUT, || {
        assert_files(cluster, "bucket", 0..4);
        let found = blocks::used(dir) / FILE_SIZE as u64;
        wanted(found)
            .then_some(())
            .ok_or(format!("{} has {found} files", dir.display()))
    });
}

#[test]
fn the_only_copies_are_balanced_to_a_new_disk_and_drained_through_a_power_cut() {
    let disks = [(); 2].map(|()| PowerDisk::sized(256 << 20));
    let [old, new] = [0, 1].map(|n: usize| disks[n].path().join("data"));
    let mut cluster = Daemons::new(options(1, "ONE"));
    cluster.set("ozone.scm.container.size", "32MB");
    cluster.set("ozone.scm.block.size", "4MB");
    cluster.set("hdds.datanode.disk.balancer.service.interval", "500ms");
    cluster.set(
        "hdds.datanode.disk.balancer.volume.density.threshold",
        "0.2",
    );
    set_disks(&mut cluster, &[&old]);
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    for n in 0..4 {
        write_file(&cluster, "bucket", n);
        close_containers(&cluster, n..n + 1);
    }
    let drain = format!(
        "datanode drain-disk {} {}",
        uuid(&cluster, 1),
        old.display()
    );
    assert_admin_refused(&cluster, &drain, &["add a disk", "decommission"]);
    assert_admin_refused(
        &cluster,
        &format!("{drain}2"),
        &["has no disk", "its disks are"],
    );
    // This container stays open on the old disk.
    for n in 4..6 {
        write_file(&cluster, "bucket", n);
    }

    cluster.set("hdds.datanode.replication.bytes.per.second", "2MB");
    admin(&cluster, "containerbalancer pause");
    restart_with(&mut cluster, &[&old, &new]);
    wait_for(TIMEOUT, || {
        let status = admin(&cluster, "containerbalancer status");
        let has_estimate = status.contains("Left to move between the disks");
        has_estimate.then_some(()).ok_or(status)
    });
    // Without the pause, the first move would begin in this time.
    outlast(Duration::from_secs(3), || assert_eq!(blocks::used(&new), 0));
    admin(&cluster, "containerbalancer resume");
    read_until(&cluster, &old, |files| files <= 4);
    await_value(&cluster, "containerbalancer status", "/diskBalanceBytes", 0);

    admin(&cluster, &drain);
    read_until(&cluster, &old, |files| files == 0);
    assert!(admin(&cluster, &format!("{drain} --cancel")).contains("is in service"));
    read_until(&cluster, &old, |files| files >= 2);
    admin(&cluster, &drain);
    cluster.kill9(Daemon::Datanode(1));
    disks.iter().for_each(PowerDisk::cut);
    cluster.start_one(Daemon::Datanode(1));
    write_file(&cluster, "bucket", 6);
    let drained = format!("{} is drained and can be removed", old.display());
    await_value(
        &cluster,
        "datanode list",
        "/0/drainingVolumes/0",
        drained.as_str(),
    );
    assert!(admin(&cluster, &format!("{drain} --wait")).contains(&drained));

    restart_with(&mut cluster, &[&new]);
    assert_files(&cluster, "bucket", 0..7);
}
