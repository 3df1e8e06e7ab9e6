//! A full link only makes clients wait: each byte crosses it once, and no datanode counts as failed.

use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::network::{Network, Subnet};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

/// The host of all clients. Each datanode has the host of its number.
const CLIENT: usize = 4;
const MIB: usize = 1 << 20;

struct Site {
    cluster: Daemons,
    network: Network,
}

impl Site {
    fn start() -> Self {
        let network = Network::new(Subnet::Loopback, CLIENT);
        let mut cluster = Daemons::new(DaemonOptions::default());
        network.start_servers(&mut cluster);
        network.on(CLIENT, || cluster.start_one(Daemon::Mount));
        write_durably(
            &cluster.bucket("vol", "bucket").join("first"),
            &bytes(0, MIB),
        )
        .unwrap();
        Self { cluster, network }
    }

    /// Runs `work` on the clients' host, and asserts that at most 1.2 times the `useful` bytes cross its link.
    fn assert_crosses_once(&self, useful: usize, work: impl FnOnce()) {
        let before = self.network.traffic(CLIENT);
        self.network.on(CLIENT, work);
        let ratio = (self.network.traffic(CLIENT) - before) as f64 / useful as f64;
        println!("{ratio:.3} bytes for each byte");
        assert!((1.0..=1.2).contains(&ratio), "{ratio} bytes for each byte");
    }

    fn assert_no_datanode_failed(mut self) {
        for daemon in (1..=3).map(Daemon::Datanode).chain([Daemon::Mount]) {
            let log = self.cluster.log(daemon);
            for symptom in ["datanode failed", "cannot forward", "block write failed"] {
                assert!(!log.contains(symptom), "{daemon:?}: {log}");
            }
        }
        self.cluster.assert_fsck_passes("/vol/bucket");
        self.cluster.stop_all();
    }
}

#[test]
fn a_mount_behind_a_narrow_link_transfers_each_byte_once() {
    let mut site = Site::start();
    site.network.set_rate(CLIENT, Some(12));
    let (path, content) = (
        site.cluster.bucket("vol", "bucket").join("file"),
        bytes(1, 12 * MIB),
    );
    site.assert_crosses_once(content.len(), || write_durably(&path, &content).unwrap());
    // The queue of this link outlasts a lease, which must not cost the pages that the kernel has read ahead.
    for flags in [&["bs=128K"][..], &["bs=1M", "iflag=direct"][..]] {
        site.cluster.stop(Daemon::Mount);
        site.network
            .on(CLIENT, || site.cluster.start_one(Daemon::Mount));
        site.assert_crosses_once(content.len(), || {
            let mut dd = Command::new("dd");
            dd.args(flags).arg(format!("if={}", path.display()));
            assert!(dd.output().unwrap().stdout == content);
        });
    }
    site.assert_no_datanode_failed();
}

#[test]
fn a_soft_mount_does_not_give_up_on_a_narrow_link() {
    let mut site = Site::start();
    site.cluster.stop(Daemon::Mount);
    site.network.on(CLIENT, || {
        site.cluster.spawn_with(Daemon::Mount, &["-o", "soft=8"])
    });
    wait_for(Duration::from_secs(120), || {
        site.cluster.ready(Daemon::Mount)
    });
    // The link needs 17 s in each direction.
    site.network.set_rate(CLIENT, Some(12));
    let path = site.cluster.bucket("vol", "bucket").join("file");
    let content = bytes(1, 24 * MIB);
    write_durably(&path, &content).unwrap();
    let mut dd = Command::new("dd");
    dd.args(["iflag=direct", "bs=24M", &format!("if={}", path.display())]);
    assert!(dd.output().unwrap().stdout == content);
    site.assert_no_datanode_failed();
}

#[test]
fn many_writers_wait_in_the_queues_of_datanodes_for_longer_than_their_timeout() {
    const WRITERS: usize = 20;
    let mut site = Site::start();
    // The retransmissions of TCP count too, and must not depend on the machine's choice of an algorithm.
    site.network.use_reno(CLIENT);
    // The links need 17 s.
    site.cluster.set("ozone.client.write.timeout", "8s");
    (1..=3).for_each(|host| site.network.set_rate(host, Some(80)));
    let (cluster, source) = (&site.cluster, site.cluster.dir().join("source"));
    fs::write(&source, bytes(1, 8 * MIB)).unwrap();
    let source = source.to_str().unwrap();
    site.assert_crosses_once(WRITERS * 8 * MIB, || {
        thread::scope(|scope| {
            for key in (0..WRITERS).map(|n| format!("vol/bucket/{n}")) {
                scope.spawn(move || cluster.succeed(&["sh", "key", "put", &key, source]));
            }
        });
    });
    site.assert_no_datanode_failed();
}
