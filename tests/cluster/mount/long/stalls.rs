//! A file whose data cannot reach the datanodes holds up only its own bytes.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::PathBuf;

use ozone_tests::cluster::{EVICTION_KEY, EVICTION_TIMEOUT, Paused, SecondMount};
use ozone_tests::network::{Network, Subnet};
use ozone_tests::wait::outlast;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};

use crate::locks::program::Program;

const DATANODE: usize = 1;
pub(super) const WRITER: usize = 2;
const SIZE: u64 = 3 << 20;

/// A cluster with a mount of its own, and with a second one on the host `WRITER`.
pub(super) struct Site {
    pub(super) second: SecondMount,
    pub(super) cluster: Daemons,
    pub(super) network: Network,
}

impl Site {
    pub(super) fn start() -> Self {
        let network = Network::new(Subnet::Loopback, WRITER);
        let mut cluster = Daemons::new(DaemonOptions::single_replica());
        cluster.set(EVICTION_KEY, &format!("{}s", EVICTION_TIMEOUT.as_secs()));
        network.start_servers(&mut cluster);
        cluster.start_one(Daemon::Mount);
        cluster.bucket("vol", "fso");
        cluster.succeed(&["sh", "bucket", "create", "vol/obs", "--layout", "obs"]);
        let (om, dir) = (cluster.property("ozone.om.address"), tempfile::tempdir());
        let second = network.on(WRITER, || SecondMount::start(om, dir.unwrap(), "rw"));
        Self {
            second,
            cluster,
            network,
        }
    }

    pub(super) fn here(&self, path: &str) -> PathBuf {
        self.cluster.mountpoint().join("vol").join(path)
    }

    /// Opens a new file on the second mount, and gives it the durable content `old`.
    fn open(&self, path: &str) -> Program {
        let path = self.second.path().join("vol").join(path);
        Program::start(&path, "start() or write('old') or os.fsync(fd)")
    }

    /// Has the `writer` of `path` buffer `SIZE` bytes and a new mode, and asserts that the other mount shows them.
    fn assert_shows_unsent(&self, writer: &Program, path: &str) {
        writer.run(&format!("os.fchmod(fd, 0o600) or write('x' * {SIZE})"));
        let shown = fs::metadata(self.here(path)).unwrap();
        assert_eq!(
            (shown.len(), shown.permissions().mode() & 0o777),
            (SIZE, 0o600)
        );
        let mtime_ns = shown.mtime() * 1_000_000_000 + shown.mtime_nsec();
        assert_eq!(
            writer.eval("os.fstat(fd).st_mtime_ns"),
            mtime_ns.to_string()
        );
    }
}

#[test]
fn a_mount_that_reaches_no_datanode_loses_only_the_writes_that_a_reader_waits_for() {
    let site = Site::start();
    let paths = [
        "fso/read",
        "obs/read",
        "fso/kept",
        "obs/kept",
        "fso/removed",
    ];
    let writers = paths.map(|path| site.open(path));
    writers[0].run("lock('flock', 'write')");
    let removed = File::open(site.here("fso/removed")).unwrap();
    site.network.set_linked(WRITER, DATANODE, false);
    for (writer, path) in writers.iter().zip(paths) {
        site.assert_shows_unsent(writer, path);
    }
    let keys = site.cluster.succeed(&["sh", "key", "list", "vol/fso"]);
    assert_eq!(keys.matches(&SIZE.to_string()).count(), 3, "{keys}");
    for path in ["/vol/fso", "/vol/fso/kept"] {
        let listed = site.cluster.succeed(&["fs", "-ls", path]);
        assert!(listed.contains(&SIZE.to_string()), "{listed}");
    }
    chown(site.here("fso/kept"), Some(0), Some(0)).unwrap();
    fs::remove_file(site.here("fso/removed")).unwrap();
    assert_eq!(removed.metadata().unwrap().len(), SIZE);

    let readers = ["fso/read", "obs/read"].map(|path| Program::at(&site.here(path)));
    for reader in &readers {
        reader.send("start(os.O_RDONLY) or read()");
    }
    for (reader, writer) in readers.iter().zip(&writers) {
        assert_eq!(reader.reply(), "old");
        assert_eq!(writer.eval("os.fsync(fd)"), "EIO");
    }
    assert_eq!(readers[0].eval("lock('flock', 'read')"), "EAGAIN");

    site.network.set_linked(WRITER, DATANODE, true);
    for (writer, path) in writers.iter().zip(paths).skip(2).take(2) {
        writer.run("os.fsync(fd)");
        assert_eq!(fs::read(site.here(path)).unwrap().len() as u64, SIZE);
    }
    writers[4].run("os.fsync(fd)");
    drop((readers, writers, removed));
    site.cluster.assert_fsck_passes("/vol");
}

#[test]
fn a_mount_that_reaches_no_datanode_stores_a_closed_file_at_the_om() {
    let site = Site::start();
    let writer = site.open("fso/other");
    let dir = site.second.path().join("vol/fso");
    metrics::await_delegation(site.cluster.http_port(Daemon::Om), &dir);
    site.network.set_linked(WRITER, DATANODE, false);
    writer.run(&format!("save({:?}, 'x' * 200_000)", dir.join("file")));
    assert!(fs::read(site.here("fso/file")).unwrap() == [b'x'; 200_000]);
    site.network.set_linked(WRITER, DATANODE, true);
}

#[test]
fn a_scheduled_snapshot_costs_a_mount_that_reaches_no_datanode_no_writes() {
    let site = Site::start();
    let writer = site.open("fso/file");
    site.network.set_linked(WRITER, DATANODE, false);
    site.assert_shows_unsent(&writer, "fso/file");
    let schedule = "sh snapshot schedule set vol/fso --every 1s --keep 2";
    site.cluster.succeed(&Vec::from_iter(schedule.split(' ')));
    outlast(3 * EVICTION_TIMEOUT, || {
        assert_eq!(writer.eval("os.fstat(fd).st_size"), SIZE.to_string());
    });
    site.network.set_linked(WRITER, DATANODE, true);
    writer.run("os.fsync(fd)");
    assert_eq!(fs::read(site.here("fso/file")).unwrap().len() as u64, SIZE);
}

#[test]
fn after_a_restart_of_the_om_a_stalled_file_delays_no_return_of_its_directory() {
    let mut site = Site::start();
    let writer = site.open("fso/file");
    site.network.set_linked(WRITER, DATANODE, false);
    site.assert_shows_unsent(&writer, "fso/file");
    site.cluster.kill9(Daemon::Om);
    site.cluster.start_one(Daemon::Om);
    let dir = site.second.path().join("vol/fso");
    metrics::await_delegation(site.cluster.http_port(Daemon::Om), &dir);
    File::create(dir.join("other")).unwrap();
    assert!(site.here("fso/other").exists());
    assert_eq!(fs::metadata(site.here("fso/file")).unwrap().len(), SIZE);
    site.network.set_linked(WRITER, DATANODE, true);
    writer.run("os.fsync(fd)");
}

#[test]
fn an_outage_of_the_datanodes_delays_no_stat_and_costs_no_writes() {
    let site = Site::start();
    let writer = site.open("fso/file");
    let paused = Paused::new(site.cluster.pid(Daemon::Datanode(1)));
    site.assert_shows_unsent(&writer, "fso/file");
    let reader = Program::at(&site.here("fso/file"));
    reader.send("start(os.O_RDONLY) or read()[:3]");
    outlast(3 * EVICTION_TIMEOUT, || reader.assert_waiting());
    drop(paused);
    assert_eq!(reader.reply(), "xxx");
    writer.run("os.fsync(fd)");
}
