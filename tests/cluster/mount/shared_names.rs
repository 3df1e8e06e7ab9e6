//! Names and attributes are linearizable across mounts, S3 and the command line.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use ozone_tests::Cluster;
use ozone_tests::cluster::SecondMount;
use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;

/// One bucket on two mounts.
pub(crate) struct Shared {
    /// The name of the bucket in `s3v`.
    pub(crate) bucket: String,
    pub(crate) dirs: [PathBuf; 2],
    _mounts: [SecondMount; 2],
    pub(crate) cluster: Cluster,
}

pub(crate) fn shared() -> Shared {
    let cluster = Cluster::shared();
    let bucket = cluster.unique("bucket");
    cluster.sh(&format!(
        "bucket create s3v/{bucket} --layout FILE_SYSTEM_OPTIMIZED"
    ));
    let mounts = [(); 2].map(|()| cluster.mount_again());
    Shared {
        dirs: mounts
            .each_ref()
            .map(|mount| mount.path().join("s3v").join(&bucket)),
        bucket,
        _mounts: mounts,
        cluster,
    }
}

pub(crate) fn on_both<T: Send>(dirs: &[PathBuf; 2], work: impl Fn(&Path) -> T + Sync) -> [T; 2] {
    thread::scope(|scope| {
        let workers = dirs.each_ref().map(|dir| scope.spawn(|| work(dir)));
        workers.map(|worker| worker.join().unwrap())
    })
}

/// Whether a call succeeded. It may fail only with `refusal`.
#[track_caller]
pub(crate) fn succeeds<T>(result: io::Result<T>, refusal: ErrorKind) -> bool {
    match result {
        Ok(_) => true,
        Err(error) if error.kind() == refusal => false,
        Err(error) => panic!("{error}"),
    }
}

pub(crate) fn exists(path: &Path) -> bool {
    succeeds(fs::symlink_metadata(path), ErrorKind::NotFound)
}

#[test]
fn a_file_that_another_mount_renames_keeps_its_number_and_its_pages_stay_coherent() {
    let shared = shared();
    let [here, there] = &shared.dirs;
    fs::write(here.join("0"), [0]).unwrap();
    let reader = File::open(here.join("0")).unwrap();
    let ino = reader.metadata().unwrap().ino();
    for n in 1..=10u8 {
        let name = n.to_string();
        fs::rename(there.join((n - 1).to_string()), there.join(&name)).unwrap();
        let mut byte = [0];
        reader.read_exact_at(&mut byte, 0).unwrap();
        if n % 2 == 0 {
            assert_eq!(fs::metadata(here.join(&name)).unwrap().ino(), ino);
        }
        let writer = File::options().write(true).open(here.join(&name)).unwrap();
        writer.write_all_at(&[n], 0).unwrap();
        reader.read_exact_at(&mut byte, 0).unwrap();
        assert_eq!((byte, writer.metadata().unwrap().ino()), ([n], ino));
    }
}

/// The OM cannot predict which file a put replaces while others are in flight.
#[test]
fn concurrent_puts_of_a_key_that_mounts_cache_all_succeed() {
    let shared = shared();
    let s3 = S3::of(&shared.cluster, "root");
    let key = format!("/{}/dir/key", shared.bucket);
    let put = |size| assert_eq!(s3.call("PUT", &key, &vec![0; size]).status, 200);
    assert_eq!(
        on_both(&shared.dirs, |dir| exists(&dir.join("dir"))),
        [false; 2]
    );
    for round in 0..8 {
        thread::scope(|scope| {
            for size in round * 6..(round + 1) * 6 {
                scope.spawn(move || put(size));
            }
        });
        let size = s3.call("GET", &key, b"").body.len();
        assert_eq!(size / 6, round);
        let sizes = on_both(&shared.dirs, |dir| {
            fs::read(dir.join("dir/key")).unwrap().len()
        });
        assert_eq!(sizes, [size; 2]);
    }
}

#[test]
fn a_mount_inside_the_mount_survives_contention_also_in_another_namespace() {
    // Other tests' mounts are dropped from the namespace, which would keep them alive.
    const SCRIPT: &str = r#"
        findmnt -rn -t fuse.ozone -o TARGET | while read -r at; do
            case "$1 $2" in *"$at/"*) ;; *) umount -lic "$at" || true ;; esac
        done
        mount -t tmpfs none "$1/inner"; touch "$1/inner/kept"
        for n in 1 2 3; do
            test ! -e "$2/$n"; mkdir "$1/$n"; rmdir "$2/$n"; test ! -e "$1/$n"
            test -e "$1/inner/kept"
        done"#;
    let shared = shared();
    fs::create_dir(shared.dirs[1].join("inner")).unwrap();
    let [here, there] = shared.dirs.each_ref().map(|dir| dir.to_str().unwrap());
    run(
        Path::new("/"),
        "unshare",
        &["-m", "sh", "-ec", SCRIPT, "sh", here, there],
    );
}

#[test]
fn a_mount_alone_sends_no_single_changes_and_nothing_is_revoked() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let counts = || {
        let requests =
            ["Unlink", "SetAttr", "Create", "Lookup", "GetAttr"].map(|op| cluster.om_requests(op));
        let costs = ["om_trial_applies_total", "fs_dentry_cache_resets_total"]
            .map(|name| cluster.metric(name, &[]));
        [&requests[..], &costs].concat()
    };
    let mut attempt = 0;
    // A lease that expires under load costs requests, so one undisturbed attempt counts.
    wait_for(Duration::from_secs(120), || {
        cluster.await_delegation(&bucket);
        attempt += 1;
        let dir = bucket.join(attempt.to_string());
        fs::create_dir(&dir).unwrap();
        let before = counts();
        for n in 0..5 {
            let path = dir.join(n.to_string());
            fs::create_dir(&path).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
            fs::remove_dir(&path).unwrap();
            assert!(!exists(&path));
        }
        let sent: Vec<_> = counts()
            .iter()
            .zip(before)
            .map(|(now, before)| now - before)
            .collect();
        match sent == [0; 7] {
            true => Ok(()),
            false => Err(format!("{sent:?}")),
        }
    });
}
