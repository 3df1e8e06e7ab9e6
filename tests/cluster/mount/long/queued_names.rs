//! The long tests of [`crate::queued_names`].

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use ozone_tests::layout::has_object_stores;
use ozone_tests::shell::{self};
use ozone_tests::tree::compare;
use ozone_tests::{Cluster, ClusterOptions};
use rustix::fs::FallocateFlags;

use crate::queued_names::within_requests;
const FILES: usize = 200;

fn mix(dir: &Path) {
    let at = |name: &str, n: usize| dir.join(format!("{name}{n}"));
    for n in 0..FILES {
        fs::create_dir_all(at("d", n).join("sub")).unwrap();
        fs::write(at("old", n), "old").unwrap();
        let mut new = File::create(at("new", n)).unwrap();
        new.set_len(100).unwrap();
        new.write_all(b"discarded").unwrap();
        new.set_len(0).unwrap();
        new.write_all_at(format!("new {n}").as_bytes(), 0).unwrap();
        rustix::fs::fsetxattr(&new, "user.a", b"1", rustix::fs::XattrFlags::empty()).unwrap();
        rustix::fs::fsetxattr(&new, "user.b", b"2", rustix::fs::XattrFlags::empty()).unwrap();
        rustix::fs::fremovexattr(&new, "user.a").unwrap();
        drop(new);
        fs::hard_link(at("old", n), at("link", n)).unwrap();
        fs::rename(at("new", n), at("old", n)).unwrap();
        fs::rename(at("d", n).join("sub"), at("moved", n)).unwrap();
        fs::rename(at("link", n), at("moved", n).join("link")).unwrap();
        fs::remove_dir(at("d", n)).unwrap();
        if n % 2 == 0 {
            fs::remove_dir_all(at("moved", n)).unwrap();
        }
    }
}

#[test]
fn all_name_operations_are_batched_and_survive_a_restart() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let ops = [
        "Batch", "Create", "Unlink", "Rename", "Link", "SetAttr", "Commit", "Lookup", "GetAttr",
        "ReadDir",
    ];
    let dir = within_requests(&cluster, &bucket, (&ops, FILES as u64 / 4), mix);
    let local = cluster.scratch().join("local");
    fs::create_dir(&local).unwrap();
    mix(&local);
    compare(&local, &dir, "from the cache");
    let times = |path: PathBuf| {
        let meta = fs::metadata(path).unwrap();
        (meta.modified().unwrap(), meta.ctime(), meta.ctime_nsec())
    };
    let paths = [dir.clone(), dir.join("old1"), dir.join("moved1/link")];
    let before = paths.clone().map(times);
    cluster.stop();
    cluster.restart();
    compare(&local, &dir, "after a restart");
    assert_eq!(paths.map(times), before);
    let xattrs = shell::run(&dir, "getfattr", &["-d", "old1"]);
    assert_eq!(xattrs.trim(), "# file: old1\nuser.b=\"2\"");
}

#[test]
fn a_name_that_renames_keep_replacing_can_always_be_opened() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let (new, path) = (bucket.join("new"), bucket.join("file"));
    fs::write(&path, "content").unwrap();
    cluster.await_delegation(&bucket);
    std::thread::scope(|scope| {
        let path = &path;
        let read = move |writable| {
            for _ in 0..1000 {
                let file = File::options().read(true).write(writable).open(path);
                assert_eq!(std::io::read_to_string(file.unwrap()).unwrap(), "content");
            }
        };
        let readers = [false, true].map(|writable| scope.spawn(move || read(writable)));
        while !readers.iter().all(|reader| reader.is_finished()) {
            fs::write(&new, "content").unwrap();
            fs::rename(&new, path).unwrap();
        }
    });
}

/// Sets ACLs as `setfacl` and `cp -a` do, and preallocates as rsync does.
fn set_acls_and_preallocate(dir: &Path) {
    let allocate = |file: &File, flags, length| rustix::fs::fallocate(file, flags, 0, length);
    shell::run(dir, "setfacl", &["-m", "d:u:7:rx,g:8:rwx", "."]);
    for n in 0..50 {
        let mut file = File::create_new(dir.join(format!("f{n}"))).unwrap();
        let flags = [FallocateFlags::empty(), FallocateFlags::KEEP_SIZE][n % 2];
        allocate(&file, flags, 8192).unwrap();
        file.write_all(b"content").unwrap();
    }
    fs::create_dir(dir.join("sub")).unwrap();
    shell::run(dir, "setfacl", &["-R", "-m", "u:9:r", "."]);
    shell::run(dir, "setfacl", &["-b", "f1"]);
    shell::run(dir, "setfacl", &["-k", "sub"]);
}

#[test]
fn acls_and_preallocations_are_batched_and_match_the_oms_result() {
    if has_object_stores() {
        return;
    }
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let describe = |dir: &Path| {
        let script = "getfacl -n . *; stat -c '%n %a %s %b' f*";
        shell::run(dir, "sh", &["-c", script])
    };
    let buffered = std::cell::RefCell::default();
    let work = |dir: &Path| {
        set_acls_and_preallocate(dir);
        buffered.replace(describe(dir));
    };
    let dir = within_requests(
        &cluster,
        &bucket,
        (&["Batch", "SetAttr", "Commit"], 12),
        work,
    );
    let other = cluster.mount_again_with("sync");
    let there = other.path().join(format!("{vol}/bucket"));
    let stored = there.join(dir.file_name().unwrap());
    assert_eq!(describe(&stored), buffered.take());
    let unbuffered = there.join("unbuffered");
    fs::create_dir(&unbuffered).unwrap();
    set_acls_and_preallocate(&unbuffered);
    assert_eq!(describe(&stored), describe(&unbuffered));
    compare(&unbuffered, &stored, "without write-back");
}
