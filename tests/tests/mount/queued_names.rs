//! Unlink, rename, link, truncate and extended attributes in the write-back queue.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::layout::{has_object_stores, link_count};
use ozone_tests::shell::{self, errno};
use ozone_tests::tree::compare;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use rustix::fs::FallocateFlags;

const TIMEOUT: Duration = Duration::from_secs(120);
const FILES: usize = 200;

/// Runs `work` in a new directory until one run needs at most `limit` of the requests `ops`, and returns that
/// directory. A stall of the machine interrupts the buffering, so one run may need more.
pub(crate) fn within_requests(
    cluster: &Cluster,
    bucket: &Path,
    (ops, limit): (&[&str], u64),
    work: impl Fn(&Path),
) -> PathBuf {
    let requests = || ops.iter().map(|op| cluster.om_requests(op)).sum::<u64>();
    let mut dirs = (0..).map(|n| bucket.join(format!("try{n}")));
    wait_for(TIMEOUT, || {
        cluster.await_delegation(bucket);
        let (dir, before) = (dirs.next().unwrap(), requests());
        fs::create_dir(&dir).unwrap();
        work(&dir);
        match requests() - before {
            count if count <= limit => Ok(dir),
            count => Err(format!("{count} requests of {ops:?}")),
        }
    })
}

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
fn open_files_outlive_a_queued_unlink_or_rename() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let at = |name: &str| bucket.join(name);
    // Too large for the page cache to be filled on close.
    let content = ozone_tests::content::bytes(1, 2 << 20);
    for name in ["unlinked", "replaced"] {
        cluster.await_delegation(&bucket);
        fs::write(at(name), &content).unwrap();
    }
    cluster.await_delegation(&bucket);
    let mut readers = ["unlinked", "replaced"].map(|name| File::open(at(name)).unwrap());
    let temporary = File::create_new(at("temporary")).unwrap();
    fs::remove_file(at("temporary")).unwrap();
    fs::remove_file(at("unlinked")).unwrap();
    fs::write(at("new"), "new").unwrap();
    fs::rename(at("new"), at("replaced")).unwrap();
    File::open(&bucket).unwrap().sync_all().unwrap();
    temporary.write_all_at(b"late", 0).unwrap();
    temporary.sync_all().unwrap();
    let mut late = [0; 4];
    temporary.read_exact_at(&mut late, 0).unwrap();
    assert_eq!((&late, temporary.metadata().unwrap().nlink()), (b"late", 0));
    for reader in &mut readers {
        let mut found = Vec::new();
        reader.read_to_end(&mut found).unwrap();
        assert!(found == content);
    }
    assert_eq!(errno(fs::metadata(at("unlinked"))), Errno::ENOENT);
}

#[test]
fn a_directory_with_a_queued_entry_is_not_empty() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    cluster.await_delegation(&bucket);
    let at = |name: &str| bucket.join(name);
    fs::create_dir_all(at("full/sub")).unwrap();
    fs::create_dir(at("other")).unwrap();
    assert_eq!(errno(fs::remove_dir(at("full"))), Errno::ENOTEMPTY);
    assert_eq!(errno(fs::rename(at("other"), at("full"))), Errno::ENOTEMPTY);
    fs::rename(at("other"), at("full/sub")).unwrap();
    assert_eq!(fs::metadata(at("full")).unwrap().nlink(), link_count(3));
    assert_eq!(
        fs::metadata(&bucket).unwrap().nlink(),
        if has_object_stores() { 2 } else { 3 }
    );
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
