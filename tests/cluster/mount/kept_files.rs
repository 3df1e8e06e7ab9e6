//! The deleted and replaced files that a bucket keeps, and how they go.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::power::PowerDisk;
use ozone_tests::shell::parse_kept;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, DaemonOptions, Daemons};

const MIB: usize = 1 << 20;

/// Waits until the bucket `name` keeps so many files and bytes.
fn await_kept(cluster: &Cluster, name: &str, expected: [usize; 2]) {
    wait_for(Duration::from_secs(60), || {
        let info = cluster.sh(&format!("bucket info {}/{name}", cluster.volume()));
        (parse_kept(&info) == expected).then_some(()).ok_or(info)
    });
}

#[test]
fn files_that_a_mount_removes_or_overwrites_are_kept_until_their_time_or_the_setting_ends() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    for (layout, end) in [("fso", "--undelete 1s"), ("obs", "--undelete off")] {
        cluster.sh(&format!(
            "bucket create --layout {layout} --undelete 1d {vol}/{layout}"
        ));
        let at = |name| cluster.mountpoint().join(&vol).join(layout).join(name);
        for (name, size) in [
            ("removed", 1),
            ("emptied", 10),
            ("target", 100),
            ("new", 1000),
        ] {
            write_durably(&at(name), &bytes(1, size)).unwrap();
        }
        fs::remove_file(at("removed")).unwrap();
        fs::write(at("emptied"), "new").unwrap();
        fs::rename(at("new"), at("target")).unwrap();
        await_kept(&cluster, layout, [3, 111]);
        cluster.sh(&format!("bucket update {end} {vol}/{layout}"));
        await_kept(&cluster, layout, [0, 0]);
    }
}

#[test]
fn a_long_map_is_kept_whole_although_it_is_truncated_in_steps() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let path = cluster.bucket(&vol, "bucket").join("image");
    cluster.sh(&format!("bucket update --undelete 1d {vol}/bucket"));
    let file = File::create(&path).unwrap();
    for n in 0..600 {
        file.write_all_at(b"x", n << 30).unwrap();
    }
    file.sync_all().unwrap();
    file.set_len(0).unwrap();
    file.sync_all().unwrap();
    await_kept(&cluster, "bucket", [1, 600]);
}

#[test]
fn df_offers_the_space_of_a_deleted_file_but_not_that_of_its_deleted_copies() {
    let disk = PowerDisk::sized(1 << 30);
    let cluster = Daemons::start(DaemonOptions {
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::single_replica()
    });
    let bucket = cluster.bucket("vol", "bucket");
    cluster.succeed_line("sh bucket update --undelete 1d vol/bucket");
    let await_offer = |is_expected: &dyn Fn(usize) -> bool| {
        wait_for(Duration::from_secs(60), || {
            let space = statvfs(&bucket).unwrap();
            let offered = (space.blocks_available() * space.fragment_size()) as usize / MIB;
            is_expected(offered)
                .then_some(offered)
                .ok_or(format!("{offered} MiB"))
        })
    };
    let empty = await_offer(&|offered| offered > 0);
    write_durably(&bucket.join("data"), &bytes(1, 20 * MIB)).unwrap();
    await_offer(&|offered| offered <= empty - 18);
    for n in 0..4 {
        cluster.succeed_line(&format!("sh key cp vol/bucket data copy{n}"));
        fs::remove_file(bucket.join(format!("copy{n}"))).unwrap();
    }
    fs::remove_file(bucket.join("data")).unwrap();
    wait_for(Duration::from_secs(60), || {
        let info = cluster.succeed_line("sh bucket info vol/bucket");
        (parse_kept(&info) == [5, 100 * MIB])
            .then_some(())
            .ok_or(info)
    });
    await_offer(&|offered| offered.abs_diff(empty) <= 5);
}

#[test]
fn kept_files_give_way_to_a_quota_with_a_finding() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.sh("bucket update --undelete 1d vol/bucket");
    cluster.sh("bucket setquota vol/bucket --space-quota 10MB");
    for (name, size) in [("older", 5 * MIB), ("newer", 3 * MIB)] {
        write_durably(&bucket.join(name), &bytes(1, size)).unwrap();
        fs::remove_file(bucket.join(name)).unwrap();
    }
    await_kept(&cluster, "bucket", [2, 8 * MIB]);
    let space = statvfs(&bucket).unwrap();
    assert_eq!(space.blocks_available(), space.blocks());
    write_durably(&bucket.join("live"), &bytes(2, 6 * MIB)).unwrap();
    await_kept(&cluster, "bucket", [1, 3 * MIB]);
    let phrases = ["/vol/bucket has purged 1 deleted file early"];
    cluster.doctor().finds("kept_files", &phrases);
}
