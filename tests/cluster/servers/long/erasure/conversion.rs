//! Cold data becomes stripes, and the files of a bucket follow its redundancy.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use ozone_tests::ageing::EAGER;
use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::erasure::SCHEME;
use ozone_tests::power::PowerDisk;
use ozone_tests::slow::SlowDisks;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, blocks, metrics};
use serde_json::Value;

use super::{BUCKET, start};

const TIMEOUT: Duration = Duration::from_secs(240);
const RATE: &str = "ozone.om.compaction.rate";

fn info(cluster: &Daemons, kind: &str, path: &str) -> Value {
    serde_json::from_str(&cluster.succeed(&["sh", kind, "info", path])).unwrap()
}

/// Waits until `accept` holds for the bytes in the block files of all datanodes.
fn await_used(cluster: &Daemons, accept: impl Fn(usize) -> bool) -> usize {
    wait_for(TIMEOUT, || {
        let each = cluster
            .datanode_numbers()
            .map(|n| blocks::used(cluster.datanode_property(n, "hdds.datanode.dir").as_ref()));
        let used = each.sum::<u64>() as usize;
        accept(used)
            .then_some(used)
            .ok_or(format!("the datanodes store {used} bytes"))
    })
}

#[test]
fn cold_small_files_take_less_than_1_8_bytes_for_each_byte() {
    const SIZE: usize = 20 << 10;
    let files = number("COLD_FILES", 600);
    let mut cluster = start(&[&EAGER[..], &[("ozone.om.conversion.delay", "2s")]].concat());
    let site = cluster.site_file();
    for command in [
        &["bucket", "create", "vol/wide"][..],
        &["bucket", "set-replication-config", BUCKET],
        &["key", "put", "vol/striped/key", site.to_str().unwrap()],
    ] {
        let refused =
            cluster.ozone(&[&["sh"], command, &["-t", "EC", "-r", "rs-6-3-1024k"]].concat());
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(
            message.contains("needs 9 datanodes, but the cluster has 7"),
            "{message}"
        );
    }

    let dir = cluster.mountpoint().join(BUCKET);
    for n in 0..files {
        fs::write(dir.join(n.to_string()), bytes(n as u64, SIZE)).unwrap();
    }
    cluster.stop(Daemon::Mount);
    let charged = files * (SIZE * 5).div_ceil(3);
    assert_eq!(info(&cluster, "bucket", BUCKET)["usedBytes"], charged);
    let used = await_used(&cluster, |used| used <= files * SIZE * 9 / 5);
    println!("{files} files of {SIZE} bytes take {used} bytes");
    assert_eq!(info(&cluster, "bucket", BUCKET)["usedBytes"], charged);
    let mount = cluster.mount_again();
    for n in 0..files {
        let content = fs::read(mount.path().join(BUCKET).join(n.to_string())).unwrap();
        assert!(content == bytes(n as u64, SIZE), "file {n} differs");
    }
    cluster.assert_fsck_passes("/");
}

/// Starts and mounts a new cluster, in which datanode `n` has `disks(n)` until its next start.
fn start_on<'a>(cluster: &mut Daemons, disks: impl Fn(usize) -> &'a SlowDisks) {
    cluster.succeed(&["scm", "--init"]);
    cluster.start_one(Daemon::Scm);
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    for n in cluster.datanode_numbers() {
        let mut command = cluster.daemon_command(Daemon::Datanode(n));
        command.envs(disks(n).environment());
        cluster.spawn_command(Daemon::Datanode(n), command);
        wait_for(TIMEOUT, || cluster.ready(Daemon::Datanode(n)));
    }
    cluster.start_one(Daemon::Mount);
}

fn power_cut(cluster: &mut Daemons, disk: &PowerDisk) {
    let datanodes = cluster.datanode_numbers().map(Daemon::Datanode);
    let servers: Vec<_> = datanodes.chain([Daemon::Om, Daemon::Scm]).collect();
    servers.iter().for_each(|server| cluster.kill9(*server));
    disk.cut();
    servers.iter().for_each(|server| cluster.spawn(*server));
    for server in servers {
        wait_for(TIMEOUT, || cluster.ready(server));
    }
}

#[test]
fn a_bucket_is_converted_and_back_through_power_cuts() {
    // One stripe and a partial one, which are two blocks.
    const SIZE: usize = 5 << 20;
    let disk = PowerDisk::new();
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        // The conversion stalls after its first block.
        properties: [&EAGER[..], &[(RATE, "1KB")]].concat(),
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::default()
    });
    fs::create_dir(disk.path().join("metadata")).unwrap();
    symlink(disk.path().join("metadata"), cluster.dir().join("metadata")).unwrap();
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    let (dir, content) = (cluster.bucket("vol", "bucket"), bytes(1, SIZE));
    write_durably(&dir.join("file"), &content).unwrap();
    fs::hard_link(dir.join("file"), dir.join("link")).unwrap();
    cluster.stop(Daemon::Mount);
    let verify = |cluster: &Daemons, nodes: usize, charged: usize| {
        let mount = cluster.mount_again();
        assert!(fs::read(mount.path().join("vol/bucket/link")).unwrap() == content);
        let key = info(cluster, "key", "vol/bucket/file");
        assert_eq!(key["replicationConfig"]["requiredNodes"], nodes);
        assert_eq!(info(cluster, "bucket", "vol/bucket")["usedBytes"], charged);
    };
    let set = ["sh", "bucket", "set-replication-config", "vol/bucket"];

    let replicated = await_used(&cluster, |used| used >= 3 * SIZE);
    cluster.succeed(&[&set[..], &["-t", "EC", "-r", SCHEME]].concat());
    assert!(info(&cluster, "bucket", "vol/bucket")["conversion"].is_object());
    cluster.unset(RATE);
    await_used(&cluster, |used| used > replicated);
    power_cut(&mut cluster, &disk);
    // Less than three copies: the stripes alone must survive.
    await_used(&cluster, |used| used < 3 * SIZE);
    power_cut(&mut cluster, &disk);
    verify(&cluster, 5, (SIZE * 5).div_ceil(3));

    cluster.succeed(&[&set[..], &["-t", "RATIS", "-r", "THREE", "--wait"]].concat());
    assert!(info(&cluster, "bucket", "vol/bucket")["conversion"].is_null());
    verify(&cluster, 3, 3 * SIZE);
    cluster.assert_fsck_passes("/");
}

#[test]
fn a_power_cut_amid_concurrent_copies_loses_nothing() {
    // A copy has five stripes, so the files need five copies or more.
    const FILES: usize = 12;
    const SIZE: usize = 6 << 20;
    const TOTAL: usize = FILES * SIZE;
    let disk = PowerDisk::new();
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        // The conversion stalls after its first copy.
        properties: [&EAGER[..], &[(RATE, "1KB")]].concat(),
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::default()
    });
    fs::create_dir(disk.path().join("metadata")).unwrap();
    symlink(disk.path().join("metadata"), cluster.dir().join("metadata")).unwrap();
    let slow = SlowDisks::new(cluster.dir(), "slow");
    start_on(&mut cluster, |_| &slow);
    let dir = cluster.bucket("vol", "bucket");
    for n in 0..FILES {
        write_durably(&dir.join(n.to_string()), &bytes(n as u64, SIZE)).unwrap();
    }
    cluster.stop(Daemon::Mount);
    await_used(&cluster, |used| used >= 3 * TOTAL);
    let verify = |cluster: &Daemons| {
        let mount = cluster.mount_again();
        for n in 0..FILES {
            let content = fs::read(mount.path().join(format!("vol/bucket/{n}"))).unwrap();
            assert!(content == bytes(n as u64, SIZE), "file {n} differs");
        }
    };
    let set = ["sh", "bucket", "set-replication-config", "vol/bucket"];
    cluster.succeed(&[&set[..], &["-t", "EC", "-r", SCHEME]].concat());
    wait_for(TIMEOUT, || {
        let port = cluster.http_port(Daemon::Om);
        let copied = metrics::sum(port, "om_compaction_rewritten_bytes_total", &[]);
        (copied > 0)
            .then_some(())
            .ok_or("no copy has ended".to_owned())
    });

    // At the cut, one copy has ended, and two or more have data that is not flushed.
    cluster.stop(Daemon::Om);
    cluster.unset(RATE);
    slow.hold_blocks(true);
    let data = cluster.datanode_property(1, "hdds.datanode.dir").to_owned();
    let is_block = |path: &Path| path.extension().is_some_and(|end| end == "block");
    let before = find(data.as_ref(), &is_block);
    cluster.start_one(Daemon::Om);
    wait_for(TIMEOUT, || {
        let mut units = find(data.as_ref(), &is_block);
        units.retain(|it| !before.contains(it) && it.metadata().is_ok_and(|it| it.len() > 0));
        (units.len() >= 2)
            .then_some(())
            .ok_or(format!("new units: {units:?}"))
    });
    assert!(info(&cluster, "bucket", "vol/bucket")["conversion"].is_object());
    power_cut(&mut cluster, &disk);
    verify(&cluster);

    wait_for(TIMEOUT, || {
        let bucket = info(&cluster, "bucket", "vol/bucket");
        bucket["conversion"]
            .is_null()
            .then_some(())
            .ok_or(bucket.to_string())
    });
    // The files now refer only to stripes, which must be durable.
    power_cut(&mut cluster, &disk);
    verify(&cluster);
    assert_eq!(
        info(&cluster, "bucket", "vol/bucket")["usedBytes"],
        TOTAL * 5 / 3
    );
    cluster.assert_fsck_passes("/");
}

#[test]
fn one_file_is_converted_on_all_datanodes_at_once_and_past_a_hung_disk() {
    // A copy has five stripes. Ten datanodes have two containers, and each takes two copies at a time.
    const UNIT: u64 = 5 << 20;
    const COPY: u64 = 3 * UNIT;
    const SIZE: usize = 6 * COPY as usize;
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 10,
        properties: vec![
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
        ..DaemonOptions::default()
    });
    let [hung, others] = ["hung", "others"].map(|name| SlowDisks::new(cluster.dir(), name));
    start_on(&mut cluster, |n| if n == 1 { &hung } else { &others });
    let content = bytes(1, SIZE);
    write_durably(&cluster.bucket("vol", "bucket").join("file"), &content).unwrap();
    cluster.stop(Daemon::Mount);
    await_used(&cluster, |used| used >= 3 * SIZE);
    let used = |n| blocks::used(cluster.datanode_property(n, "hdds.datanode.dir").as_ref());
    let before = Vec::from_iter(cluster.datanode_numbers().map(used));
    let counter = |name| metrics::sum(cluster.http_port(Daemon::Om), name, &[]);
    let rewritten = || counter("om_compaction_rewritten_bytes_total");

    hung.hold_blocks(true);
    others.hold_blocks(true);
    let set = ["sh", "bucket", "set-replication-config", "vol/bucket"];
    cluster.succeed(&[&set[..], &["-t", "EC", "-r", SCHEME]].concat());
    wait_for(TIMEOUT, || {
        let units = |n: usize| (used(n) + UNIT / 2).saturating_sub(before[n - 1]) / UNIT;
        let units = Vec::from_iter(cluster.datanode_numbers().map(units));
        units
            .iter()
            .all(|it| *it >= 2)
            .then_some(())
            .ok_or(format!("copies by datanode: {units:?}"))
    });
    assert_eq!(rewritten(), 0);

    others.hold_blocks(false);
    wait_for(TIMEOUT, || {
        let copies = rewritten() / COPY;
        (copies >= 4)
            .then_some(())
            .ok_or(format!("{copies} copies"))
    });
    assert_eq!(counter("om_compaction_failures_total"), 0);

    hung.hold_blocks(false);
    wait_for(TIMEOUT, || {
        let bucket = info(&cluster, "bucket", "vol/bucket");
        let is_done = bucket["conversion"].is_null() && rewritten() >= SIZE as u64;
        is_done.then_some(()).ok_or(bucket.to_string())
    });
    assert_eq!(rewritten(), SIZE as u64, "bytes were copied twice");
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/bucket/file"])
            .stdout
            == content
    );
}
