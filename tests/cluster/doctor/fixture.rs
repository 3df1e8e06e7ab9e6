//! Clusters to break, and processes that wait for them.

use std::fs;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::power::PowerDisk;
use ozone_tests::{Cluster, ClusterOptions, DaemonOptions, Daemons};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const KEY: &str = "vol/bucket/key";

/// Replaces the short intervals of the harness by the defaults.
pub(crate) fn options(datanodes: usize) -> DaemonOptions {
    DaemonOptions {
        datanodes,
        replication: if datanodes < 3 { "ONE" } else { "THREE" },
        properties: vec![
            ("hdds.heartbeat.interval", "3s"),
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
            ("ozone.scm.heartbeat.thread.interval", "3s"),
            // A container without data has no replica to lose.
            ("ozone.scm.pipeline.owner.container.count", "1"),
        ],
        ..DaemonOptions::default()
    }
}

/// Options with which SCM gives up on a datanode within seconds.
pub(crate) fn impatient(datanodes: usize) -> DaemonOptions {
    let mut options = options(datanodes);
    options
        .properties
        .extend(ozone_tests::site::SHORT_INTERVALS);
    options
        .properties
        .push(("ozone.scm.dead.node.interval", "6s"));
    options
}

/// Starts the servers, creates the bucket of [`KEY`], and waits for the end of safe mode.
pub(crate) fn start(options: DaemonOptions) -> Daemons {
    let mut cluster = Daemons::new(options);
    cluster.start_servers();
    create_bucket(&cluster);
    cluster.doctor().clears("safe_mode");
    cluster
}

pub(crate) fn create_bucket(cluster: &Daemons) {
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
}

/// Starts `ozone up` on a disk whose free space does not depend on the host.
pub(crate) fn up_on(disk: &PowerDisk, datanodes: u16) -> Cluster {
    Cluster::start(ClusterOptions {
        datanodes,
        dir: Some(disk.path().join("data")),
        ..ClusterOptions::default()
    })
}

/// Builds a command that stores [`KEY`] in a block.
pub(crate) fn put(cluster: &Daemons) -> Command {
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, 1100 << 10)).unwrap();
    cluster.command(&["sh", "key", "put", KEY, local.to_str().unwrap()])
}

pub(crate) fn store_key(cluster: &Daemons) {
    let output = put(cluster).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Returns the client address of datanode `n`, as findings name it.
pub(crate) fn datanode(cluster: &Daemons, n: usize) -> String {
    format!(
        "127.0.0.1:{}",
        cluster.datanode_property(n, "hdds.container.ipc.port")
    )
}

/// A process that may hang. Killed on drop.
pub(crate) struct Background {
    command: Command,
    child: Child,
}

impl Background {
    pub(crate) fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self {
            child: command.spawn().unwrap(),
            command,
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn await_output(&mut self) {
        self.child
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
    }

    /// Starts the process again if it has ended.
    pub(crate) fn repeat(&mut self) {
        if self.child.try_wait().unwrap().is_some() {
            self.child = self.command.spawn().unwrap();
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // A process that waits for a mount may outlive SIGKILL until the cluster is dropped.
        let _ = self.child.kill();
        if !std::thread::panicking() {
            let _ = self.child.wait();
        }
    }
}
