//! Writers wait for garbage collection, and get ENOSPC only from live data.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use nix::errno::Errno;
use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::power::PowerDisk;
use ozone_tests::s3::Gateway;
use ozone_tests::shell::{errno, parse_kept};
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const MIB: usize = 1 << 20;
const DISK: usize = 128 * MIB;

/// Three datanodes on small disks, with the default reserve, grace period and compaction.
struct Fixture {
    cluster: Daemons,
    bucket: PathBuf,
    disks: [PowerDisk; 3],
}

impl Fixture {
    fn start() -> Self {
        let disks = [(); 3].map(|()| PowerDisk::sized(DISK as u64));
        let mut cluster = Daemons::new(DaemonOptions {
            replication: "THREE",
            properties: vec![
                ("ozone.scm.stale.node.interval", "5m"),
                ("ozone.scm.dead.node.interval", "10m"),
            ],
            ..DaemonOptions::default()
        });
        for (disk, n) in disks.iter().zip(1..) {
            let dir = disk.path().join("data");
            fs::create_dir(&dir).unwrap();
            cluster.set_datanode_property(n, "hdds.datanode.dir", dir.to_str().unwrap());
        }
        cluster.start_servers();
        cluster.start_one(Daemon::Mount);
        let bucket = cluster.bucket("vol", "bucket");
        Self {
            cluster,
            bucket,
            disks,
        }
    }
}

#[test]
fn an_open_file_is_overwritten_beyond_the_capacity_of_the_disks() {
    const PAGE: usize = 64 << 10;
    let it = Fixture::start();
    let (mut model, noise) = (bytes(1, 8 * MIB), bytes(2, MIB));
    let file = File::create(it.bucket.join("image")).unwrap();
    file.write_all_at(&model, 0).unwrap();
    for n in 0..number("CAPACITIES", 2) * DISK / PAGE {
        // Rare writes to the second half keep a part of every block alive.
        let index = if n % 100 == 0 {
            64 + n / 100 % 64
        } else {
            n * 37 % 64
        };
        let page = &noise[n % (MIB - PAGE)..][..PAGE];
        file.write_all_at(page, (index * PAGE) as u64).unwrap();
        model[index * PAGE..][..PAGE].copy_from_slice(page);
        if n % 32 == 31 {
            file.sync_data().unwrap();
        }
    }
    let copy = it.cluster.ozone(&["sh", "key", "cat", "vol/bucket/image"]);
    assert!(copy.stdout == model, "the content differs");
}

#[test]
fn kept_files_give_way_before_the_disks_refuse_a_write() {
    let it = Fixture::start();
    let keep = ["sh", "bucket", "update", "--undelete", "1d", "vol/bucket"];
    assert!(it.cluster.ozone(&keep).status.success());
    let content = bytes(1, 16 * MIB);
    for n in 0..=DISK / content.len() {
        let path = it.bucket.join(format!("build{n}"));
        write_durably(&path, &content).unwrap();
        fs::remove_file(path).unwrap();
    }
    let info = it.cluster.succeed_line("sh bucket info vol/bucket");
    assert!(parse_kept(&info)[0] > 1, "{info}");
    it.cluster.doctor().finds("kept_files", &["nearly full"]);
}

#[test]
fn two_full_datanodes_refuse_the_mount_and_s3_until_a_file_is_deleted() {
    let it = Fixture::start();
    let gateway = Gateway::start(&it.cluster, "bilbo");
    assert_eq!(gateway.s3.call("PUT", "/bucket", b"").status, 200);
    write_durably(&it.bucket.join("old"), &bytes(1, 16 * MIB)).unwrap();
    for disk in &it.disks[1..] {
        // Less than the reserve.
        disk.fill_until_free(10 * MIB as u64);
    }
    let content = bytes(2, 500_000);
    let refused = gateway.s3.call("PUT", "/bucket/key", &content);
    assert_eq!(
        (refused.status, refused.code()),
        (507, "InsufficientStorage")
    );
    assert_eq!(
        errno(write_durably(&it.bucket.join("refused"), &content)),
        Errno::ENOSPC
    );
    fs::remove_file(it.bucket.join("old")).unwrap();
    write_durably(&it.bucket.join("new"), &content).unwrap();
}
