//! The descriptors and files that have lost writes when an operator evicted their mount.

use std::fs;
use std::path::{Path, PathBuf};

use nix::libc;
use ozone_tests::cluster::{Paused, SecondMount};
use ozone_tests::content::write_durably;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};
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
    fn start() -> Self {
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

    fn evict(&self) {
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
    fn await_loss(&self) {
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

fn open_old(path: &Path) -> Program {
    Program::start(path, "start() or write('old') or os.fsync(fd)")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

fn sync(path: &Path) -> std::io::Result<()> {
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
fn a_closed_file_that_has_lost_writes_takes_new_ones_and_reports_the_loss_unless_it_is_emptied() {
    let two = TwoMounts::start();
    let names = ["emptied", "patched", "renamed"];
    let [emptied, patched, renamed] = names.map(|name| two.there.join(name));
    // On a busy machine, the mount may send the writes before the pause.
    wait_until("the writes are lost", || {
        let _ = sync(two.second.path());
        metrics::await_delegation(two.cluster.http_port(Daemon::Om), &two.there);
        let writers = [&emptied, &patched, &renamed].map(|path| {
            Program::start(
                path,
                "start() or os.ftruncate(fd, 0) or write('old') or os.fsync(fd)",
            )
        });
        for writer in &writers {
            writer.run("write('lost') or os.close(fd)");
        }
        let _paused = Paused::new(two.second.pid());
        two.evict();
        names.iter().all(|name| read(&two.here.join(name)) == "old")
    });
    two.await_loss();
    write_durably(&emptied, b"new").unwrap();
    Program::open(&patched).run("write('b') or os.close(fd)");
    assert!(sync(&patched).is_err() && sync(&patched).is_ok());
    assert!(fs::rename(&renamed, &emptied).is_err());
    assert_eq!(
        names.map(|name| read(&two.here.join(name))),
        ["new", "bld", "old"]
    );
}

#[test]
fn an_evicted_mount_publishes_no_draft_and_new_descriptors_begin_afresh() {
    let two = TwoMounts::start();
    two.cluster
        .succeed(&["sh", "bucket", "create", "vol/store", "--layout", "obs"]);
    let [here, there] = [&two.here, &two.there].map(|it| it.with_file_name("store"));
    let [synced, edited] = ["synced", "edited"].map(|name| open_old(&there.join(name)));
    let created = Program::open(&there.join("created"));
    for writer in [&synced, &edited, &created] {
        writer.run("write('lost')");
    }
    let paused = Paused::new(two.second.pid());
    two.evict();
    // This reaches the mount before it learns of the eviction.
    synced.send("os.fsync(fd)");
    drop(paused);
    assert_eq!(synced.reply(), "EIO");
    wait_until("the edit is set aside", || {
        read(&here.join("edited")) == "old"
    });
    assert!(
        !two.cluster
            .succeed(&["sh", "key", "list", "vol/store"])
            .contains("created")
    );
    assert_eq!(read(&there.join("edited")), "old");
    assert!(fs::rename(there.join("edited"), there.join("synced")).is_err());
    for (name, writer) in [("edited", edited), ("created", created)] {
        let next = Program::start(&there.join(name), "start() or write('next')");
        for call in [
            "write('bad')",
            "read()",
            "os.ftruncate(fd, 1)",
            "os.close(fd)",
        ] {
            assert_eq!(writer.eval(call), "EIO", "{name}: {call}");
        }
        next.run("os.close(fd)");
        assert_eq!(read(&here.join(name)), "next");
    }
    assert_eq!(read(&here.join("synced")), "old");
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
