//! Datanodes with small disks and the default reserve get all their space back.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use ozone_tests::ageing::EAGER;
use ozone_tests::blocks::{BlockLocation, used};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const MIB: usize = 1 << 20;
/// The length of the truncated file.
const KEPT: usize = MIB / 4;
const TIMEOUT: Duration = Duration::from_secs(120);

fn start(dirs: &[PathBuf]) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 3,
        replication: "THREE",
        properties: vec![
            ("ozone.security.enabled", "true"),
            ("hdds.scm.safemode.min.datanode", "3"),
            ("hdds.scm.replication.thread.interval", "1s"),
            ("ozone.block.deleting.service.interval", "1s"),
            ("ozone.om.freed.block.grace", "1s"),
            ("ozone.om.compaction.delay", "1s"),
        ],
        ..DaemonOptions::default()
    });
    cluster.start_secure_scm();
    for (dir, n) in dirs.iter().zip(1..) {
        fs::create_dir(dir).unwrap();
        cluster.set_datanode_property(n, "hdds.datanode.dir", dir.to_str().unwrap());
        cluster.start_one(Daemon::Datanode(n));
    }
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    cluster.start_one(Daemon::Mount);
    cluster
}

fn await_at_most(dirs: &[PathBuf], bytes: usize) {
    wait_for(TIMEOUT, || {
        let stored: Vec<_> = dirs.iter().map(|dir| used(dir)).collect();
        stored
            .iter()
            .all(|it| *it <= bytes as u64)
            .then_some(())
            .ok_or(format!("{stored:?} bytes are stored, not {bytes}"))
    });
}

/// Leaves slightly less than the reserve free, until the file is dropped. Writes nothing to the image.
fn fill(disk: &PowerDisk) -> File {
    let stat = statvfs(&disk.path()).unwrap();
    let usable = (stat.blocks_available() - stat.blocks() / 8) * stat.fragment_size();
    let ballast = tempfile::tempfile_in(disk.path()).unwrap();
    fallocate(
        &ballast,
        FallocateFlags::empty(),
        0,
        usable as i64 + (256 << 10),
    )
    .unwrap();
    ballast
}

/// Leaves a live page in each checksum window, so that only a copy frees the rest.
fn perforate(path: &Path, content: &mut [u8]) {
    let file = File::options().write(true).open(path).unwrap();
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    for at in (0..content.len()).step_by(16 << 10) {
        fallocate(&file, mode, at as i64, 12 << 10).unwrap();
        content[at..][..12 << 10].fill(0);
    }
    file.sync_all().unwrap();
}

#[test]
fn full_disks_are_compacted_and_end_without_containers() {
    let disks = [(); 3].map(|()| PowerDisk::sized(1 << 30));
    let dirs = disks.each_ref().map(|disk| disk.path().join("data"));
    let mut cluster = start(&dirs);
    let bucket = cluster.bucket("vol", "bucket");
    let (sparse, cut) = (bucket.join("sparse"), bucket.join("cut"));
    let mut content = bytes(1, 8 * MIB);
    write_durably(&sparse, &content).unwrap();
    let ballast = disks.each_ref().map(fill);
    perforate(&sparse, &mut content);
    await_at_most(&dirs, 3 * MIB);
    write_durably(&cut, &bytes(2, 2 * MIB)).unwrap();

    drop(ballast);
    cluster.kill9(Daemon::Datanode(1));
    File::options()
        .write(true)
        .open(&cut)
        .unwrap()
        .set_len(KEPT as u64)
        .unwrap();
    await_at_most(&dirs[1..], 3 * MIB + 2 * KEPT);
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    cluster.start_one(Daemon::Datanode(1));
    await_at_most(&dirs, 3 * MIB + 2 * KEPT);
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/bucket/sparse"])
            .stdout
            == content
    );
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/bucket/cut"])
            .stdout
            == bytes(2, 2 * MIB)[..KEPT]
    );

    let descriptors = |dir: &PathBuf| {
        find(dir, &|path| {
            path.extension().is_some_and(|end| end == "container")
        })
    };
    let written: Vec<_> = dirs.iter().flat_map(descriptors).collect();
    cluster.succeed(&["admin", "pipeline", "close", "--all"]);
    fs::remove_file(sparse).unwrap();
    fs::remove_file(cut).unwrap();
    await_at_most(&dirs, 0);
    for descriptor in written {
        let id = descriptor.file_stem().unwrap().to_str().unwrap();
        wait_for(TIMEOUT, || {
            let info = cluster.ozone(&["admin", "container", "info", id]);
            (!info.status.success() && !descriptor.exists())
                .then_some(())
                .ok_or(format!("{info:?}"))
        });
    }
}

#[test]
fn full_disks_compact_stripes_and_postpone_a_conversion_that_takes_space() {
    let disk = PowerDisk::sized(1 << 30);
    let cluster = Daemons::start(DaemonOptions {
        datanodes: 5,
        properties: EAGER.to_vec(),
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::default()
    });
    let run = |line: &str| cluster.succeed(&Vec::from_iter(line.split(' ')));
    let (source, mut content) = (cluster.dir().join("source"), bytes(1, 12 * MIB));
    run("sh volume create vol");
    for (bucket, options, size) in [
        ("striped", "EC -r rs-3-2-1024k", 12),
        ("single", "RATIS -r ONE", 1),
    ] {
        fs::write(&source, &content[..size * MIB]).unwrap();
        run(&format!("sh bucket create -t {options} vol/{bucket}"));
        run(&format!("sh key put vol/{bucket}/key {}", source.display()));
    }
    let (ballast, striped) = (fill(&disk), cluster.mountpoint().join("vol/striped/key"));
    // Full datanodes close their pipelines, which frees the logs. Each of the five would report that space.
    let end = ballast.metadata().unwrap().len() as i64;
    fallocate(&ballast, FallocateFlags::empty(), end, 12 * MIB as i64).unwrap();
    wait_for(TIMEOUT, || {
        let stat = statvfs(&striped).unwrap();
        let free = stat.blocks_available() * stat.fragment_size();
        (free < MIB as u64)
            .then_some(())
            .ok_or(format!("{free} bytes are free"))
    });

    run("sh bucket set-replication-config -t RATIS -r THREE vol/single");
    wait_for(TIMEOUT, || {
        let info = run("sh bucket info vol/single");
        info.contains("add disks").then_some(()).ok_or(info)
    });
    let check = || cluster.ozone(&["admin", "fsck", "--settle=0s", "/vol/single"]);
    let report = String::from_utf8(check().stdout).unwrap();
    assert!(report.contains("has 1 of 3 replicas"), "{report}");

    // The stripes shrink from 20 to 5 MiB. The other key takes up to 4 MiB.
    perforate(&striped, &mut content);
    await_at_most(&[disk.path()], 12 * MIB);
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/striped/key"])
            .stdout
            == content
    );

    drop(ballast);
    wait_for(TIMEOUT, || {
        let output = check();
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
}

#[test]
fn a_single_copy_is_repaired_while_failing_backups_pause_other_conversions() {
    const HELD: usize = 48 * MIB;
    let disk = PowerDisk::sized(1 << 30);
    let absent_store = [
        ("ozone.backup.remote", "{dir}/remote"),
        ("ozone.backup.key.file", "{dir}/key"),
    ];
    let cluster = Daemons::start(DaemonOptions {
        properties: [&EAGER[..], &absent_store[..]].concat(),
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::default()
    });
    let run = |line: &str| cluster.succeed(&Vec::from_iter(line.split(' ')));
    let source = cluster.dir().join("source");
    run("sh volume create vol");
    for (bucket, copies, size) in [("moved", "THREE", HELD), ("single", "ONE", 2 * MIB)] {
        fs::write(&source, bytes(1, size)).unwrap();
        run(&format!(
            "sh bucket create -t RATIS -r {copies} vol/{bucket}"
        ));
        run(&format!("sh key put vol/{bucket}/key {}", source.display()));
    }
    run("sh bucket set-replication-config -t RATIS -r ONE --wait vol/moved");
    let ballast = fill(&disk);
    let length = ballast.metadata().unwrap().len();
    ballast.set_len(length - 112 * MIB as u64).unwrap();
    // Conversions pause once the sources that await a backup exceed an eighth of the raw free space.
    wait_for(TIMEOUT, || {
        let stat = statvfs(&cluster.mountpoint().join("vol")).unwrap();
        let free = 3 * stat.blocks_available() * stat.fragment_size();
        let [held] = cluster.garbage_totals(["freed"]);
        (held >= HELD as u64 && held > free / 8)
            .then_some(())
            .ok_or(format!("{held} bytes wait, and {free} are free"))
    });

    run("sh bucket set-replication-config -t RATIS -r THREE vol/single");
    wait_for(TIMEOUT, || {
        let info = run("sh key info vol/single/key");
        let block = BlockLocation::parse_all(&info).remove(0);
        let files = (1..=3).filter_map(|n| block.file(&disk.path().join(format!("datanode-{n}"))));
        (files.count() == 3).then_some(()).ok_or(info)
    });
}
