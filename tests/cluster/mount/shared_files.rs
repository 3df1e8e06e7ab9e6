//! The delegations of single files, in a directory that two mounts use at once.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ozone_tests::Cluster;
use ozone_tests::cluster::{Paused, SecondMount};
use ozone_tests::s3::S3;
use ozone_tests::wait::{outlast, wait_for};

use crate::locks::program::Program;

const TIMEOUT: Duration = Duration::from_secs(120);
const CONTENT: &str = "content";
const COMMANDS: &[&str] = &["Create", "Batch", "Commit", "SetAttr"];

pub(crate) struct Shared {
    /// The name of the bucket in `s3v`.
    pub(crate) bucket: String,
    here: PathBuf,
    there: PathBuf,
    second: SecondMount,
    pub(crate) cluster: Cluster,
}

impl Shared {
    fn start() -> Self {
        Self::on(Cluster::shared())
    }

    fn on(cluster: Cluster) -> Self {
        let bucket = cluster.unique("bucket");
        let here = cluster.bucket("s3v", &bucket);
        let second = cluster.mount_again();
        let there = second.path().join("s3v").join(&bucket);
        Self {
            bucket,
            here,
            there,
            second,
            cluster,
        }
    }

    /// Changes the directory from both mounts, so that neither gets its delegation for a second.
    fn contend(&self) {
        for dir in [&self.here, &self.there, &self.here] {
            fs::create_dir(dir.join("contended")).unwrap();
            fs::remove_dir(dir.join("contended")).unwrap();
        }
    }

    /// Repeats `work` until it needs at most `limit` of the requests `ops`: a lease can expire under load.
    fn within(&self, ops: &[&str], limit: u64, work: impl Fn(u32)) {
        let count = || {
            ops.iter()
                .map(|op| self.cluster.om_requests(op))
                .sum::<u64>()
        };
        let mut attempt = 0;
        wait_for(TIMEOUT, || {
            let before = count();
            attempt += 1;
            work(attempt);
            let sent = count() - before;
            (sent <= limit)
                .then_some(())
                .ok_or(format!("{sent} of {ops:?}"))
        });
    }
}

/// The calls of `tar x`, and a truncation.
fn unpack(path: &Path) {
    let mut file = File::create_new(path).unwrap();
    file.write_all(format!("{CONTENT} and more").as_bytes())
        .unwrap();
    file.set_len(CONTENT.len() as u64).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(9))
        .unwrap();
    file.set_permissions(Permissions::from_mode(0o604)).unwrap();
}

#[track_caller]
fn assert_unpacked(path: &Path) {
    let found = fs::metadata(path).unwrap();
    assert_eq!(
        (found.len(), found.mtime(), found.mode() & 0o777),
        (7, 9, 0o604),
        "{path:?}"
    );
    assert_eq!(fs::read_to_string(path).unwrap(), CONTENT);
}

#[test]
fn a_new_file_in_a_shared_directory_costs_one_command_and_a_crash_keeps_the_order() {
    let mut shared = Shared::on(Cluster::start(ozone_tests::ClusterOptions::default()));
    shared.contend();
    shared.within(COMMANDS, 18, |attempt| {
        for (n, dir) in (0..16).zip([&shared.here, &shared.there].iter().cycle()) {
            unpack(&dir.join(format!("{attempt}-{n}")));
        }
    });
    for dir in [&shared.here, &shared.there] {
        (0..16).for_each(|n| assert_unpacked(&dir.join(format!("1-{n}"))));
    }
    shared.contend();
    unpack(&shared.there.join("first"));
    unpack(&shared.there.join("second"));
    shared.second.kill9();
    if shared.here.join("second").exists() {
        assert_unpacked(&shared.here.join("first"));
    }
}

#[test]
fn every_other_client_sees_a_closed_file_in_a_shared_directory() {
    let shared = Shared::start();
    let (here, there) = (&shared.here, &shared.there);
    let (s3, bucket) = (S3::of(&shared.cluster, "user"), &shared.bucket);
    let new = |name: &str| {
        shared.contend();
        unpack(&there.join(name));
        here.join(name)
    };
    assert_unpacked(&new("stat"));
    let listed = new("listed");
    assert_eq!(fs::read_dir(here).unwrap().count(), 2);
    assert_unpacked(&listed);
    new("key");
    assert_eq!(
        s3.call("GET", &format!("/{bucket}/key"), b"").body,
        CONTENT.as_bytes()
    );
    new("prefixed");
    let listing = s3.call_with_query("GET", (&format!("/{bucket}"), &[("prefix", "pre")]), b"");
    assert!(String::from_utf8_lossy(&listing.body).contains("<Size>7</Size>"));
    new("frozen");
    shared
        .cluster
        .sh(&format!("snapshot create s3v/{bucket} snap"));
    assert_unpacked(&here.join(".snapshot/snap/frozen"));

    shared.contend();
    let mut file = File::create_new(there.join("old")).unwrap();
    fs::rename(there.join("old"), there.join("renamed")).unwrap();
    file.write_all(b"abc").unwrap();
    drop(file);
    assert_eq!(fs::metadata(here.join("renamed")).unwrap().len(), 3);

    // A reader waits for a paused writer, also beyond its lease.
    let late = new("late");
    let paused = Paused::new(shared.second.pid());
    std::thread::scope(|scope| {
        scope.spawn(|| assert_unpacked(&late));
        outlast(Duration::from_secs(2), || ());
        drop(paused);
    });
}

#[test]
fn stat_listings_head_and_snapshots_show_the_buffered_writes_of_an_open_file() {
    let shared = Shared::start();
    let (s3, bucket) = (S3::of(&shared.cluster, "user"), &shared.bucket);
    let (log, key) = (shared.here.join("log"), format!("/{bucket}/log"));
    // A command of the test would inherit the descriptor, and flush it.
    let writer = Program::start(&shared.there.join("log"), "start() or os.fsync(fd)");
    let mut size = 0;
    let mut append = || {
        size += 1;
        writer.run(&format!("write('x' * {size})"));
        size
    };
    for _ in 0..2 {
        let size: u64 = append();
        assert_eq!(fs::metadata(&log).unwrap().len(), size);

        let size = append();
        let entry = fs::read_dir(&shared.here).unwrap().next().unwrap().unwrap();
        assert_eq!(entry.metadata().unwrap().len(), size);

        let size = append().to_string();
        assert_eq!(
            s3.call("GET", &format!("/{bucket}"), b"").element("Size"),
            size
        );

        let size = append().to_string();
        let head = s3.call("HEAD", &key, b"");
        assert_eq!(head.header("content-length"), Some(size.as_str()));
        let condition = [("if-match", head.header("etag").unwrap())];
        let get = s3.call_with_headers(("GET", &key, &[]), &condition, b"");
        assert_eq!((get.status, get.body.len().to_string()), (200, size));

        let size = append();
        let name = format!("snap{size}");
        shared
            .cluster
            .sh(&format!("snapshot create s3v/{bucket} {name}"));
        let frozen = fs::read(shared.here.join(format!(".snapshot/{name}/log")));
        assert_eq!(frozen.unwrap().len() as u64, size);
    }
}

#[test]
fn two_mounts_open_cached_files_without_requests_until_a_writer_comes() {
    let shared = Shared::start();
    let (here, there) = (&shared.here, &shared.there);
    let names = [
        "written",
        "unlinked",
        "replaced",
        "written late",
        "unlinked late",
    ];
    names.iter().for_each(|name| unpack(&here.join(name)));
    let cache = |names: &[&str]| {
        shared.within(
            &["Open", "Release", "Lookup", "GetAttr", "GetExtents"],
            0,
            |_| {
                for dir in [here, there] {
                    names
                        .iter()
                        .for_each(|name| assert_unpacked(&dir.join(name)));
                }
            },
        );
    };
    let open = |name: &str| File::open(there.join(name)).unwrap();
    let overwrite = |name: &str| {
        let writer = File::options().write(true).open(here.join(name)).unwrap();
        writer.write_all_at(b"new content", 0).unwrap();
        writer
    };
    cache(&names);
    let (reader, _writer) = (open("written"), overwrite("written"));
    assert_eq!(io::read_to_string(reader).unwrap(), "new content");
    let unlinked = open("unlinked");
    fs::remove_file(here.join("unlinked")).unwrap();
    let replaced = open("replaced");
    fs::rename(here.join("written"), here.join("replaced")).unwrap();

    cache(&names[3..]);
    let (reader, unlinked_late) = (open("written late"), open("unlinked late"));
    let paused = Paused::new(shared.second.pid());
    fs::remove_file(here.join("unlinked late")).unwrap();
    let _late_writer = overwrite("written late");
    drop(paused);
    assert_eq!(reader.metadata().unwrap().len(), 11);
    // Needs a lease, and so the end of the cache reset.
    shared.cluster.await_delegation(there);
    for orphan in [unlinked, replaced, unlinked_late] {
        assert_eq!(orphan.metadata().unwrap().nlink(), 0);
        assert_eq!(io::read_to_string(orphan).unwrap(), CONTENT);
    }
}

#[test]
fn a_write_followed_by_a_truncation_is_buffered() {
    let shared = Shared::start();
    let file = File::create_new(shared.here.join("file")).unwrap();
    file.sync_all().unwrap();
    shared.within(COMMANDS, 3, |_| {
        for size in (2..50).rev() {
            file.write_all_at(&[7; 60], 0).unwrap();
            file.set_len(size).unwrap();
        }
    });
    file.set_len(4).unwrap();
    for dir in [&shared.here, &shared.there] {
        assert_eq!(fs::read(dir.join("file")).unwrap(), [7, 7, 0, 0]);
    }
}
