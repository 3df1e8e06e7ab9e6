//! The descriptors and files that have lost writes when an operator evicted their mount.

use std::fs;
use std::path::{Path, PathBuf};

use nix::libc;
use ozone_tests::cluster::{Paused, SecondMount};
use ozone_tests::content::write_durably;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

use crate::locks::program::{Program, wait_until};

/// A write that cannot be sent without a datanode.
const LARGE_WRITE: &str = "write('x' * 200_000)";

/// One bucket on the cluster's own mount, `here`, and on the mount that the test evicts, `there`.
pub(crate) struct TwoMounts {
    pub(crate) here: PathBuf,
    pub(crate) there: PathBuf,
    pub(crate) second: SecondMount,
    pub(crate) cluster: Daemons,
}

impl TwoMounts {
    pub(crate) fn start() -> Self {
        let cluster = Daemons::start(DaemonOptions::single_replica());
        let here = cluster.bucket("vol", "bucket");
        let om = cluster.property("ozone.om.address");
        let second = SecondMount::start(om, tempfile::tempdir().unwrap(), "rw");
        Self {
            here,
            there: second.path().join("vol/bucket"),
            second,
            cluster,
        }
    }

    pub(crate) fn evict(&self) {
        let listing = self.cluster.succeed(&["client", "list", "--json"]);
        let listing: Value = serde_json::from_str(&listing).unwrap();
        let place = self.second.path().to_str().unwrap();
        let mut sessions = listing["sessions"].as_array().unwrap().iter();
        let found = sessions.find(|it| it.to_string().contains(place)).unwrap();
        self.cluster
            .succeed(&["client", "evict", &found["session"].to_string()]);
    }

    fn pause_datanode(&self) -> Paused {
        Paused::new(self.cluster.pid(Daemon::Datanode(1)))
    }

    /// Returns once the evicted mount has dropped its unsent changes.
    pub(crate) fn await_loss(&self) {
        assert!(sync(self.second.path()).is_err());
    }

    /// Returns a program whose open `file` has lost a write.
    fn evicted_writer(&self) -> Program {
        let writer = open_old(&self.there.join("file"));
        let paused = self.pause_datanode();
        writer.run(LARGE_WRITE);
        self.evict();
        drop(paused);
        self.await_loss();
        writer
    }
}

pub(crate) fn open_old(path: &Path) -> Program {
    Program::start(path, "start() or write('old') or os.fsync(fd)")
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

pub(crate) fn sync(path: &Path) -> std::io::Result<()> {
    fs::File::open(path).unwrap().sync_all()
}

#[test]
fn a_truncation_that_waits_during_the_eviction_spares_the_data_of_the_next_writer() {
    let two = TwoMounts::start();
    let writer = open_old(&two.there.join("file"));
    // The truncation of a large file is not queued.
    writer.run("os.ftruncate(fd, 2 << 20) or os.fsync(fd)");
    let paused = two.pause_datanode();
    writer.run(LARGE_WRITE);
    writer.send("os.ftruncate(fd, 1)");
    wait_until("the truncation waits", || {
        let call = read(format!("/proc/{}/syscall", writer.pid()).as_ref());
        call.starts_with(&format!("{} ", libc::SYS_ftruncate))
    });
    two.evict();
    write_durably(&two.here.join("file"), b"rival").unwrap();
    drop(paused);
    assert_eq!(writer.reply(), "EIO");
    assert_eq!(read(&two.here.join("file")), "rival");
}

#[test]
fn an_open_file_that_has_lost_writes_replaces_no_other() {
    let two = TwoMounts::start();
    write_durably(&two.here.join("file.good"), b"good").unwrap();
    let writer = two.evicted_writer();
    for _ in 0..2 {
        assert_eq!(writer.eval("os.rename(path, path + '.good')"), "EIO");
    }
    assert_eq!(writer.eval("os.close(fd)"), "EIO");
    assert_eq!(read(&two.here.join("file.good")), "good");
}

#[test]
fn an_evicted_descriptor_takes_no_lock() {
    let two = TwoMounts::start();
    let writer = two.evicted_writer();
    for kind in ["flock", "fcntl"] {
        assert_eq!(writer.eval(&format!("lock('{kind}', 'write')")), "EIO");
        writer.run(&format!("lock('{kind}', 'none')"));
    }
    writer.run("start() or lock('flock', 'write')");
}

#[test]
fn an_evicted_descriptor_reads_no_pages_of_a_new_one() {
    let two = TwoMounts::start();
    let writer = two.evicted_writer();
    let reader = Program::open(&two.there.join("file"));
    for _ in 0..100 {
        assert_eq!(reader.eval("os.fstat(fd) and read()"), "old");
        assert_eq!(writer.eval("os.pread(fd, 3, 0)"), "EIO");
    }
}

#[test]
fn an_evicted_mount_writes_again_to_an_object_that_another_mount_is_writing() {
    let two = TwoMounts::start();
    two.cluster
        .succeed(&["sh", "bucket", "create", "vol/store", "--layout", "obs"]);
    let [here, there] = [&two.here, &two.there].map(|it| it.with_file_name("store").join("log"));
    let (other, evicted) = (
        open_old(&here),
        Program::start(&there, "start() or write('bad')"),
    );
    two.evict();
    assert_eq!(evicted.eval("os.fsync(fd)"), "EIO");
    other.run("write('more')");
    Program::start(&there, "start() or write('new') or os.fsync(fd)");
    assert_eq!(
        two.cluster.succeed(&["sh", "key", "cat", "vol/store/log"]),
        "newe"
    );
}
