//! Backup programs see a snapshot as they see the live tree.

use std::fs::File;
use std::os::unix::fs::symlink;

use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{Whence, lseek};
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

use crate::past::{buckets, mount, sh};

const CALLS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/cluster/mount/read_only_calls.py"
);

#[test]
fn read_only_calls_have_the_same_results_in_a_snapshot() {
    let cluster = Cluster::start(ClusterOptions::default());
    for (layout, bucket) in buckets(&cluster) {
        sh(&bucket, "mkdir -p d/sub; cd d; touch empty; echo small >sub/small; chmod 751 sub/small
            head -c 70000 /dev/urandom >large; dd if=large of=sparse bs=64K seek=2; truncate -s 1M sparse");
        if layout == "fso" {
            sh(&bucket, "cd d; ln large sub/link; ln -s large symlink; mkfifo pipe; mknod null c 1 3
                setfacl -m u:7:r large; setfacl -dm g:8:rx sub
                python3 -c \"import os; [os.setxattr('large', it, b'x') for it in ('user.a', 'trusted.b')]\"");
            cluster.sh("key setquota vol/fso/d --space-quota 300MB");
        }
        sh(&bucket, "mkdir .snapshot/now");
        if layout == "fso" {
            let sparse = File::open(bucket.join("d/.snapshot/now/sparse")).unwrap();
            let found = |whence| [0, 150_000, 300_000].map(|at| lseek(&sparse, at, whence).ok());
            assert_eq!(
                found(Whence::SeekData),
                [Some(131_072), Some(150_000), None]
            );
            assert_eq!(found(Whence::SeekHole), [0, 201_072, 300_000].map(Some));
        }
        let alone = mount(&cluster, &format!("{layout}/.snapshot/now"));
        assert!(
            statvfs(alone.path())
                .unwrap()
                .flags()
                .contains(FsFlags::ST_RDONLY)
        );
        // The writer of an object keeps a number of its own for it.
        let live = mount(&cluster, layout);
        let mounted = format!("{}/d", alone.path().display());
        for (path, numbers) in [
            (".snapshot/now/d", "other"),
            ("d/.snapshot/now", "other"),
            (&mounted, "same"),
        ] {
            let arguments = [CALLS, "d", path, numbers, "copy"];
            let inodes = run(live.path(), "python3", &arguments);
            assert_eq!(inodes, if layout == "fso" { "9\n" } else { "6\n" });
        }
    }
}

#[test]
fn restic_and_tar_read_only_the_changed_files_of_a_mounted_snapshot() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let (buckets, scratch) = (buckets(&cluster), cluster.scratch());
    let restic = "RESTIC_PASSWORD=test restic --no-cache -q -r repository";
    for (_, bucket) in &buckets {
        sh(
            bucket,
            "mkdir -p docs/sub; for n in $(seq 20); do echo $n >docs/sub/f$n; done; sync .",
        );
    }
    sh(scratch, &format!("{restic} init"));
    for (night, changed, archived) in [("monday", 0, "40\n"), ("tuesday", 2, "2\n")] {
        let _mounts = buckets.each_ref().map(|(layout, bucket)| {
            sh(
                bucket,
                &format!("echo more >>docs/sub/f1; mkdir .snapshot/{night}"),
            );
            let mounted = mount(&cluster, &format!("{layout}/docs/.snapshot/{night}"));
            symlink(mounted.path(), scratch.join(layout)).unwrap();
            mounted
        });
        let summary = sh(scratch, &format!("{restic} backup --json fso/sub obs/sub"));
        assert!(
            summary.contains(&format!("\"files_changed\":{changed},")),
            "{summary}"
        );
        let tar = "tar --no-check-device -g state -cf night.tar fso/sub obs/sub; rm fso obs; tar -tf night.tar | grep -c /f";
        assert_eq!(sh(scratch, tar), archived);
    }
}
