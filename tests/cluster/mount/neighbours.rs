//! Another mount's work leaves the names in the kernel that it does not change.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use ozone_tests::Cluster;

use crate::shared_names::on_both;

/// Runs `test` with the paths of one bucket on two mounts, in both layouts.
fn in_both_layouts(test: impl Fn(&[PathBuf; 2])) {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    let mounts = [(); 2].map(|()| cluster.mount_again());
    for (bucket, layout) in [("fso", "FILE_SYSTEM_OPTIMIZED"), ("obs", "OBJECT_STORE")] {
        cluster.sh(&format!("bucket create {vol}/{bucket} --layout {layout}"));
        let path = Path::new(&vol).join(bucket);
        test(&mounts.each_ref().map(|mount| mount.path().join(&path)));
    }
}

/// Returns the kernel's name of an open file. That of an unhashed entry ends with "(deleted)".
fn name_of(file: &File) -> PathBuf {
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap()
}

#[test]
fn creates_of_another_mount_unhash_no_other_name() {
    in_both_layouts(|[here, there]| {
        for n in 0..5 {
            fs::create_dir(there.join(n.to_string())).unwrap();
            File::create(there.join(format!("{n}/old"))).unwrap();
        }
        let paths = [here.join("0"), here.join("0/old")];
        let open = paths.each_ref().map(|path| File::open(path).unwrap());
        for n in 0..5 {
            fs::metadata(here.join(format!("{n}/old"))).unwrap();
            let new = format!("{n}/new");
            assert!(!here.join(&new).exists());
            File::create(there.join(&new)).unwrap();
            assert!(here.join(&new).exists());
            fs::metadata(&paths[1]).unwrap();
            assert_eq!(open.each_ref().map(name_of), paths);
        }
    });
}

#[test]
fn mounts_that_create_in_one_directory_at_once_keep_the_names_of_their_open_files() {
    in_both_layouts(|dirs| {
        let prefix = |dir: &Path| if dir == dirs[0] { "a" } else { "b" };
        let created = on_both(dirs, |dir| {
            let paths = (0..20).map(|n| dir.join(format!("{}{n}", prefix(dir))));
            let create = |path: PathBuf| (File::create(&path).unwrap(), path);
            Vec::from_iter(paths.map(create))
        });
        for (file, path) in created.iter().flatten() {
            fs::metadata(path).unwrap();
            assert_eq!(name_of(file), *path);
        }
    });
}

#[test]
fn a_directory_that_another_mount_has_moved_can_be_renamed() {
    in_both_layouts(|[here, there]| {
        for stage in ["todo", "run", "done"] {
            fs::create_dir(here.join(stage)).unwrap();
        }
        // A rename back to the first parent holds the lock that the removal of the former entry needs.
        for (n, last) in ["done", "todo"].repeat(3).into_iter().enumerate() {
            let job = |mount: &Path, stage: &str| mount.join(format!("{stage}/{n}"));
            fs::create_dir(job(here, "todo")).unwrap();
            fs::rename(job(there, "todo"), job(there, "run")).unwrap();
            fs::rename(job(here, "run"), job(here, last)).unwrap();
            assert!(job(there, last).is_dir() && !job(there, "run").exists());
        }
    });
}
