//! Unequal hosts, zones and classes of disks.

use std::fs;
use std::ops::Range;

use ozone_tests::content::bytes;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, blocks};

use crate::fixture::{MIB, TIMEOUT, create_bucket, impatient};

const KEY_BYTES: u64 = 4 * MIB;

fn small_containers(datanodes: usize) -> Daemons {
    let mut options = impatient(datanodes);
    options.properties.extend([
        ("ozone.scm.block.size", "4MB"),
        // A conversion writes blocks of 16 MiB.
        ("ozone.scm.container.size", "17MB"),
        ("ozone.scm.balancer.delay", "1s"),
        ("ozone.block.deleting.service.interval", "1s"),
        ("hdds.datanode.disk.balancer.service.interval", "1s"),
        ("ozone.lifecycle.day", "100ms"),
        ("ozone.lifecycle.service.interval", "500ms"),
    ]);
    Daemons::new(options)
}

fn run(cluster: &Daemons, line: &str) -> String {
    cluster.succeed(&Vec::from_iter(line.split(' ')))
}

fn put(cluster: &Daemons, bucket: &str, keys: Range<u64>) {
    let local = cluster.dir().join("local");
    for n in keys {
        fs::write(&local, bytes(n, KEY_BYTES as usize)).unwrap();
        run(
            cluster,
            &format!("sh key put vol/{bucket}/{n} {}", local.display()),
        );
    }
}

fn assert_keys(cluster: &Daemons, bucket: &str, keys: Range<u64>) {
    for n in keys {
        let read = cluster.ozone(&["sh", "key", "cat", &format!("vol/{bucket}/{n}")]);
        assert!(read.stdout == bytes(n, KEY_BYTES as usize), "{bucket}/{n}");
    }
}

/// Waits until the MiB of blocks on each of the disks satisfy `check`.
fn await_used(disks: &[PowerDisk], check: impl Fn(u64) -> bool) {
    wait_for(TIMEOUT, || {
        let used = Vec::from_iter(
            disks
                .iter()
                .map(|it| blocks::used(&it.path().join("data")) / MIB),
        );
        used.iter()
            .all(|it| check(*it))
            .then_some(())
            .ok_or(format!("{used:?}"))
    });
}

#[test]
fn a_small_host_strands_space_and_a_new_host_takes_its_data_unless_that_is_paused() {
    let disks = [600, 600, 200, 600].map(|it| PowerDisk::sized(it * MIB));
    let mut cluster = small_containers(3);
    let give_disk = |cluster: &mut Daemons, n: usize| {
        let dir = disks[n - 1].path().join("data");
        cluster.set_datanode_property(n, "hdds.datanode.dir", dir.to_str().unwrap());
        cluster.set_datanode_property(n, "ozone.machine", &format!("machine{n}"));
    };
    (1..=3).for_each(|n| give_disk(&mut cluster, n));
    cluster.start_servers();
    create_bucket(&cluster);
    let doctor = cluster.doctor();
    doctor.finds("stranded_space", &["unequal"]);
    put(&cluster, "bucket", 0..20);

    run(&cluster, "admin containerbalancer pause");
    let new = cluster.add_datanode();
    give_disk(&mut cluster, new);
    cluster.start_one(Daemon::Datanode(new));
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    doctor.clears("safe_mode");
    assert_keys(&cluster, "bucket", 0..20);
    assert!(run(&cluster, "admin containerbalancer status").contains("paused"));
    assert_eq!(blocks::used(&disks[3].path().join("data")), 0);

    run(&cluster, "admin containerbalancer resume");
    wait_for(TIMEOUT, || {
        let status = run(&cluster, "admin containerbalancer status --verbose");
        status
            .contains("spread as evenly")
            .then_some(())
            .ok_or(status)
    });
    await_used(&disks[2..3], |it| it <= 36);
    await_used(&disks[3..], |it| it >= 56);
    for n in 0..20 {
        let listed = cluster.ozone(&[
            "debug",
            "replicas",
            "chunk-info",
            &format!("vol/bucket/{n}"),
        ]);
        assert!(
            listed.status.success() && listed.stderr.is_empty(),
            "{listed:?}"
        );
    }
    assert_keys(&cluster, "bucket", 0..20);
}

fn start_with_classes(cluster: &mut Daemons, fast: &[PowerDisk], slow: &[PowerDisk]) {
    for (n, (fast, slow)) in (1..).zip(fast.iter().zip(slow)) {
        let dirs = format!(
            "[SSD]{}/data,{}/data",
            fast.path().display(),
            slow.path().display()
        );
        cluster.set_datanode_property(n, "hdds.datanode.dir", &dirs);
    }
    cluster.start_servers();
    create_bucket(cluster);
}

#[test]
fn a_repair_spills_a_container_that_is_larger_than_the_room_of_its_class() {
    let fast = [300, 300, 80].map(|size| PowerDisk::sized(size * MIB));
    let slow = [(); 3].map(|()| PowerDisk::sized(400 * MIB));
    let mut cluster = Daemons::new(impatient(3));
    start_with_classes(&mut cluster, &fast, &slow);
    run(&cluster, "sh bucket create --storage-type SSD vol/hot");
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, 100 * MIB as usize)).unwrap();
    run(
        &cluster,
        &format!("sh key put vol/hot/big {}", local.display()),
    );
    wait_for(TIMEOUT, || {
        let check = cluster.ozone(&["admin", "fsck", "--deep"]);
        let is_whole = check.status.success();
        is_whole.then_some(()).ok_or(format!("{check:?}"))
    });
    await_used(&slow[2..], |it| it > 0);
}

#[test]
fn data_spills_from_a_full_class_and_returns_once_a_rule_has_moved_cold_data() {
    let [fast, slow] = [120, 800].map(|size| [(); 3].map(|()| PowerDisk::sized(size * MIB)));
    let mut cluster = small_containers(3);
    start_with_classes(&mut cluster, &fast, &slow);
    for bucket in ["cold", "hot"] {
        run(
            &cluster,
            &format!("sh bucket create --storage-type SSD vol/{bucket}"),
        );
    }
    put(&cluster, "bucket", 0..2);
    await_used(&slow, |it| it == 8);
    await_used(&fast, |it| it == 0);
    put(&cluster, "cold", 0..16);
    await_used(&fast, |it| it == 64);

    put(&cluster, "hot", 0..10);
    let doctor = cluster.doctor();
    doctor.finds("class_full", &["class SSD are on DISK"]);
    wait_for(TIMEOUT, || {
        let report = String::from_utf8(cluster.ozone(&["doctor", "--json"]).stdout).unwrap();
        let is_named = report.contains("All datanodes run on one machine");
        is_named.then_some(()).ok_or(report)
    });
    run(
        &cluster,
        "sh bucket lifecycle set vol/cold --id cold --transition 1 --keep-redundancy",
    );
    await_used(&slow, |it| it >= 72);
    doctor.clears("class_full");
    await_used(&fast, |it| it == 40);

    run(&cluster, "sh bucket set-storage-type vol/bucket SSD --wait");
    await_used(&fast, |it| it == 48);
    let info = run(&cluster, "sh key info vol/bucket/0");
    assert!(info.contains(r#""storageType" : "SSD""#), "{info}");
    for (bucket, keys) in [("bucket", 2), ("cold", 16), ("hot", 10)] {
        assert_keys(&cluster, bucket, 0..keys);
    }
}

#[test]
fn stripes_in_two_zones_and_managers_on_one_machine_are_named() {
    let mut cluster = Daemons::new(DaemonOptions {
        replication: "rs-3-2-1024k",
        ..impatient(5)
    });
    cluster.set("ozone.rack", "/east/1");
    for (n, rack) in (1..).zip(["/east/1", "/east/2", "/east/3", "/west/1", "/west/2"]) {
        cluster.set_datanode_property(n, "ozone.rack", rack);
    }
    cluster.start_with_oms(3);
    create_bucket(&cluster);
    put(&cluster, "bucket", 0..3);
    let doctor = cluster.doctor();
    doctor.finds("quorum_domain", &["3 of the 3 OMs"]);
    let found = doctor.finds("domain_loss", &["the zone /east"]);
    let status = String::from_utf8(cluster.ozone(&["status"]).stdout).unwrap();
    assert_eq!(found.command, "ozone status");
    assert!(status.contains("/west/2"), "{status}");
    for (domain, code) in [("/west/2", 0), ("/west", 1), ("/east", 1), ("/north", 3)] {
        wait_for(TIMEOUT, || {
            let verdict = cluster.ozone(&["admin", "datanode", "ok-to-stop", domain]);
            (verdict.status.code() == Some(code))
                .then_some(())
                .ok_or(format!("{domain}: {verdict:?}"))
        });
    }
}
