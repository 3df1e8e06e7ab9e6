//! A writer outlasts the failure of any one server, and a disk that is full of kept files.

use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::hadoop::Stream;
use ozone_tests::java::{self, Jvm, Object};
use ozone_tests::ports::free_ports;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::{Value, json};

use super::{BLOCK, CHUNK, Site, TIMEOUT, small_blocks, small_chunks};

const CLIENT_PORT: &str = "hdds.container.ipc.port";

/// Files that stay open through all faults of a test, and new ones after each.
struct Writers {
    streams: Vec<Stream>,
    written: Vec<u8>,
    closed: Vec<(String, Vec<u8>)>,
}

impl Writers {
    fn start(site: &Site) -> Self {
        let open = |n| {
            site.ofs
                .create(&format!("/vol/bucket/long-{n}"), false)
                .unwrap()
        };
        let mut writers = Self {
            streams: (0..2).map(open).collect(),
            written: Vec::new(),
            closed: Vec::new(),
        };
        writers.advance(site);
        writers
    }

    /// Leaves committed, uncommitted and unsent bytes in each stream.
    fn advance(&mut self, site: &Site) {
        let round = self.closed.len();
        let (path, piece) = (
            format!("/vol/bucket/short-{round}"),
            bytes(round as u64, 5 * CHUNK + 7),
        );
        for stream in &self.streams {
            stream.write(&piece).unwrap();
        }
        self.written.extend(&piece);
        site.ofs.write(&path, &piece).unwrap();
        self.closed.push((path, piece));
    }

    fn finish(mut self, site: &Site) {
        for (n, stream) in self.streams.iter().enumerate() {
            stream.close().unwrap();
            self.closed
                .push((format!("/vol/bucket/long-{n}"), self.written.clone()));
        }
        for (path, content) in &self.closed {
            assert!(site.ofs.read(path).unwrap() == *content, "{path}");
            site.wait_for_copies(path, content, 3);
        }
    }
}

#[test]
#[ignore = "part of make conformance"]
fn a_writer_survives_the_kill_of_each_datanode() {
    let mut site = Site::start(DaemonOptions::default());
    let mut writers = Writers::start(&site);
    for datanode in [1, 2, 3, 1].map(Daemon::Datanode) {
        site.cluster.kill9(datanode);
        writers.advance(&site);
        site.cluster.start_one(datanode);
    }
    writers.finish(&site);
}

#[test]
#[ignore = "part of make conformance"]
fn a_writer_survives_a_pause_of_each_datanode() {
    let mut site = Site::start(DaemonOptions::default());
    site.ofs = site.client_with("ozone.client.read.timeout", "8s");
    let mut writers = Writers::start(&site);
    for datanode in [1, 2, 3].map(Daemon::Datanode) {
        site.cluster.signal(datanode, Signal::SIGSTOP);
        writers.advance(&site);
        site.cluster.signal(datanode, Signal::SIGCONT);
    }
    writers.finish(&site);
}

#[test]
#[ignore = "part of make conformance"]
fn a_writer_survives_closed_containers_and_pipelines_and_new_om_leaders() {
    let mut site = Site::of(
        &Jvm::start(),
        Daemons::with_oms(small_blocks(DaemonOptions::default()), 3),
    );
    let mut writers = Writers::start(&site);
    let list = |line: &str| serde_json::from_str::<Vec<Value>>(&site.run(line)).unwrap();
    let open = list("admin container list --state OPEN");
    for container in &open {
        site.run(&format!(
            "admin container close {}",
            container["containerID"]
        ));
    }
    wait_for(TIMEOUT, || {
        list("admin container list --state CLOSED")
            .pop()
            .ok_or("none is closed".to_owned())
    });
    writers.advance(&site);
    site.run("admin pipeline close --all");
    writers.advance(&site);
    for _ in 0..2 {
        let leader = Daemon::OmNode(site.cluster.om_leader());
        site.cluster.kill9(leader);
        writers.advance(&site);
        site.cluster.start_one(leader);
    }
    writers.finish(&site);
    site.cluster.assert_equal_oms();
}

#[test]
#[ignore = "part of make conformance"]
fn closed_files_survive_a_power_cut() {
    let (jvm, disk) = (Jvm::start(), PowerDisk::new());
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("cluster")),
        ..ClusterOptions::default()
    });
    let ofs = jvm.connect(&cluster.ofs());
    let sizes = [0, 5 * BLOCK, 100];
    for len in sizes {
        ofs.write(&format!("/vol/bucket/dir/{len}"), &bytes(1, len))
            .unwrap();
    }
    disk.power_cut(&mut cluster);
    cluster.restart();
    for len in sizes {
        let path = cluster.mountpoint().join(format!("vol/bucket/dir/{len}"));
        assert!(std::fs::read(path).unwrap() == bytes(1, len), "{len}");
    }
}

/// A writer that shows its entry datanode, and can lose replies.
struct TappedWriter {
    tap: Object,
    stream: Object,
    path: String,
    written: Vec<u8>,
}

impl TappedWriter {
    fn create(site: &Site, key: &str) -> Self {
        let (jvm, om) = (site.ofs.jvm(), site.cluster.property("ozone.om.address"));
        let endpoint = small_chunks(site.cluster.ofs())
            .with_hsync()
            .with("ozone.om.address", om);
        let tap = jvm.class("Writes");
        Self {
            stream: tap.object(
                "create",
                json!([jvm.configuration(&endpoint).handle(), key]),
            ),
            tap,
            path: format!("/vol/bucket/{key}"),
            written: Vec::new(),
        }
    }

    /// Writes `len` bytes, and calls `method` of the stream.
    fn write_and(&mut self, method: &str, len: usize) {
        let piece = bytes(self.written.len() as u64, len);
        self.stream.call("write", json!([java::bytes(&piece)]));
        self.stream.call(method, json!([]));
        self.written.extend(piece);
    }

    fn entry(&self, cluster: &Daemons) -> usize {
        let port = self.tap.call("entryPort", json!([])).to_string();
        cluster
            .datanode_numbers()
            .find(|n| cluster.datanode_property(*n, CLIENT_PORT) == port)
            .unwrap()
    }

    #[track_caller]
    fn assert_stored(&self, site: &Site) {
        site.assert_content(&self.path, &self.written);
        assert!(site.ofs.read(&self.path).unwrap() == self.written);
    }
}

#[test]
#[ignore = "part of make conformance"]
fn hsynced_and_closed_bytes_survive_a_power_cut_and_the_loss_of_their_entry_datanode() {
    let jvm = Jvm::start();
    // Separate clusters, because one fsync could save the bytes of the other.
    for method in ["hsync", "close"] {
        let disk = PowerDisk::new();
        let options = DaemonOptions {
            datanodes_in: Some(disk.path()),
            ..DaemonOptions::default()
        };
        let mut site = Site::of(&jvm, Daemons::start(small_blocks(options)));
        let mut writer = TappedWriter::create(&site, "file");
        writer.write_and(if method == "hsync" { method } else { "flush" }, 1000);
        writer.write_and(method, 5 * CHUNK + 7);
        let entry = writer.entry(&site.cluster);
        site.cluster.retire_datanode(entry);
        let others = || (1..=3).filter(|n| *n != entry).map(Daemon::Datanode);
        others().for_each(|datanode| site.cluster.kill9(datanode));
        disk.cut();
        others().for_each(|datanode| site.cluster.start_one(datanode));
        writer.assert_stored(&site);
        // The final fsck would miss the third replica.
        site.cluster.stop_all();
    }
}

#[test]
#[ignore = "part of make conformance"]
fn a_lost_reply_of_a_datanode_neither_drops_nor_repeats_bytes() {
    let site = Site::start(DaemonOptions::default());
    for command in ["WriteChunk", "PutBlock"] {
        for method in ["flush", "hsync"] {
            let mut writer = TappedWriter::create(&site, &format!("{command}-{method}"));
            writer.write_and(method, 2 * CHUNK);
            for (step, len) in [(method, 3 * CHUNK + 7), (method, CHUNK + 1), ("close", 100)] {
                writer.tap.call("loseReply", json!([command]));
                writer.write_and(step, len);
                assert_eq!(writer.tap.call("hasLostReply", json!([])), true);
                if step != "flush" {
                    writer.assert_stored(&site);
                }
            }
        }
    }
}

#[test]
#[ignore = "part of make conformance"]
fn a_client_follows_datanodes_that_return_on_other_ports() {
    let mut site = Site::start(DaemonOptions::default());
    let mut writers = Writers::start(&site);
    for (n, port) in (1..=3).zip(free_ports(3)) {
        site.cluster.kill9(Daemon::Datanode(n));
        site.cluster
            .set_datanode_property(n, CLIENT_PORT, &port.to_string());
        site.cluster.start_one(Daemon::Datanode(n));
        writers.advance(&site);
        let (path, content) = &writers.closed[0];
        assert!(site.ofs.read(path).unwrap() == *content);
    }
    writers.finish(&site);
}

#[test]
fn kept_files_give_way_before_a_write_finds_the_disk_full() {
    const MIB: usize = 1 << 20;
    let disk = PowerDisk::sized(1 << 30);
    let cluster = Daemons::start(DaemonOptions {
        datanodes_in: Some(disk.path()),
        ..DaemonOptions::single_replica()
    });
    let site = Site::of(&Jvm::start(), cluster);
    site.run("sh bucket update vol/bucket --undelete 1d");
    let deleted = site.mounted("/vol/bucket/deleted");
    write_durably(&deleted, &bytes(1, 64 * MIB)).unwrap();
    std::fs::remove_file(deleted).unwrap();

    // More than 1% stays free beside the datanode's reserve of an eighth, but less than the new file needs.
    let stat = statvfs(&disk.path()).unwrap();
    disk.fill_until_free(stat.blocks() / 8 * stat.fragment_size() + 16 * MIB as u64);
    wait_for(TIMEOUT, || {
        let stat = statvfs(&site.mounted("/vol/bucket")).unwrap();
        let available = (stat.blocks_available() * stat.fragment_size()) as usize / MIB;
        (64..=80)
            .contains(&available)
            .then_some(())
            .ok_or(format!("{available} MiB are free or kept"))
    });
    let (ofs, content) = (
        site.ofs.jvm().connect(&site.cluster.ofs()),
        bytes(2, 4 * MIB),
    );
    let stream = ofs.create("/vol/bucket/new", false).unwrap();
    (0..8).for_each(|_| stream.write(&content).unwrap());
    stream.close().unwrap();
    site.assert_content("/vol/bucket/new", &content.repeat(8));
}
