//! Open containers regain lost replicas, and placement follows free space. The tests read the disks themselves.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use ozone_tests::blocks::{BlockLocation, used};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);
const FILE_SIZE: usize = 200 << 10;

struct Fixture {
    cluster: Daemons,
    /// The data directories of each datanode.
    disks: Vec<Vec<PathBuf>>,
    /// The blocks of each file, whose index is its seed.
    files: Vec<Vec<BlockLocation>>,
}

impl Fixture {
    /// Starts three of `datanodes`, with two disks each. `first` replaces the disks of datanode 1.
    fn start(datanodes: usize, first: Option<Vec<PathBuf>>) -> Self {
        let mut cluster = Daemons::new(DaemonOptions {
            datanodes,
            replication: "THREE",
            properties: vec![
                ("hdds.datanode.volume.min.free.space", "16MB"),
                ("hdds.scm.safemode.min.datanode", "3"),
                // No repair may depend on the death of a datanode.
                ("ozone.scm.stale.node.interval", "5m"),
                ("ozone.scm.dead.node.interval", "10m"),
            ],
            ..DaemonOptions::default()
        });
        let two = |n| {
            ["a", "b"]
                .map(|name| cluster.data_dir(n).join(name))
                .to_vec()
        };
        let mut disks = vec![first.unwrap_or_else(|| two(1))];
        disks.extend((2..=datanodes).map(two));
        for (dirs, n) in disks.iter().zip(1..) {
            dirs.iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
            let names: Vec<_> = dirs.iter().map(|dir| dir.to_str().unwrap()).collect();
            cluster.set_datanode_property(n, "hdds.datanode.dir", &names.join(","));
        }
        cluster.succeed(&["scm", "--init"]);
        cluster.start_one(Daemon::Scm);
        (1..=3).for_each(|n| cluster.start_one(Daemon::Datanode(n)));
        cluster.succeed(&["om", "--init"]);
        cluster.start_one(Daemon::Om);
        cluster.start_one(Daemon::Mount);
        cluster.bucket("vol", "bucket");
        Self {
            cluster,
            disks,
            files: Vec::new(),
        }
    }

    /// Writes through the mount, which keeps preallocated blocks from one call to the next.
    fn write(&mut self, count: usize) {
        for _ in 0..count {
            let seed = self.files.len() as u64;
            let key = format!("vol/bucket/{seed}");
            write_durably(
                &self.cluster.mountpoint().join(&key),
                &bytes(seed, FILE_SIZE),
            )
            .unwrap();
            let info = self.cluster.succeed(&["sh", "key", "info", &key]);
            self.files.push(BlockLocation::parse_all(&info));
        }
    }

    fn await_three_copies(&self) {
        for (blocks, seed) in self.files.iter().zip(0..) {
            let is_whole = |dirs: &&Vec<PathBuf>| {
                let parts = blocks
                    .iter()
                    .filter_map(|block| dirs.iter().find_map(|dir| block.read(dir)));
                parts.collect::<Vec<_>>().concat() == bytes(seed, FILE_SIZE)
            };
            wait_for(TIMEOUT, || {
                match self.disks.iter().filter(is_whole).count() {
                    3.. => Ok(()),
                    copies => Err(format!("{blocks:?} has {copies} copies")),
                }
            });
        }
    }

    fn write_until_all_disks_are_used(&mut self) {
        wait_for(TIMEOUT, || {
            self.write(2);
            let empty = self.disks.iter().flatten().find(|dir| used(dir) == 0);
            empty.map_or(Ok(()), |dir| Err(format!("{} is empty", dir.display())))
        });
    }

    /// Stores a key in a block of its own, in a container that also has one of `files`.
    fn put_beside_files(&mut self) -> BlockLocation {
        let (key, local) = ("vol/bucket/extra", self.cluster.dir().join("local"));
        fs::write(&local, bytes(0, FILE_SIZE)).unwrap();
        let block = wait_for(TIMEOUT, || {
            self.write(2);
            self.cluster
                .succeed(&["sh", "key", "put", key, local.to_str().unwrap()]);
            let info = self.cluster.succeed(&["sh", "key", "info", key]);
            let block = BlockLocation::parse_all(&info).remove(0);
            let is_shared = self
                .files
                .iter()
                .flatten()
                .any(|it| it.path().parent() == block.path().parent());
            is_shared.then_some(block).ok_or(info)
        });
        self.await_three_copies();
        wait_for(TIMEOUT, || {
            let copies = self
                .disks
                .iter()
                .flatten()
                .filter_map(|dir| block.read(dir))
                .count();
            (copies == 3)
                .then_some(())
                .ok_or(format!("{copies} copies"))
        });
        block
    }

    fn empty_disks(&self, datanode: usize) {
        for dir in &self.disks[datanode - 1] {
            fs::remove_dir_all(dir).unwrap();
            fs::create_dir(dir).unwrap();
        }
    }
}

#[test]
fn three_datanodes_refill_disks_that_are_replaced_one_after_another() {
    let mut fixture = Fixture::start(3, None);
    for n in 1..=3 {
        fixture.write(4);
        fixture.await_three_copies();
        fixture.cluster.kill9(Daemon::Datanode(n));
        fixture.empty_disks(n);
        if n == 3 {
            // SCM forgets that the datanode had replicas.
            fixture.cluster.kill9(Daemon::Scm);
            fixture.cluster.start_one(Daemon::Scm);
        }
        fixture.cluster.start_one(Daemon::Datanode(n));
        fixture.await_three_copies();
    }
}

#[test]
fn a_member_that_missed_the_end_of_its_pipelines_catches_up() {
    let mut fixture = Fixture::start(3, None);
    fixture.write(6);
    fixture.cluster.kill9(Daemon::Datanode(1));
    fixture.write(6);
    fixture
        .cluster
        .succeed(&["admin", "pipeline", "close", "--all"]);
    wait_for(TIMEOUT, || {
        let has_left = |n| {
            fixture
                .cluster
                .log(Daemon::Datanode(n))
                .matches("pipeline closed")
                .count()
                >= 3
        };
        (has_left(2) && has_left(3))
            .then_some(())
            .ok_or("a pipeline is still open".to_owned())
    });
    fixture.cluster.start_one(Daemon::Datanode(1));
    fixture.write(2);
    fixture.await_three_copies();
}

#[test]
fn new_data_reaches_a_datanode_that_joins_and_avoids_full_disks() {
    let small = [(); 2].map(|()| PowerDisk::sized(256 << 20));
    let mut fixture = Fixture::start(
        4,
        Some(small.iter().map(|disk| disk.path().join("data")).collect()),
    );
    fixture.write(4);
    fixture.cluster.start_one(Daemon::Datanode(4));
    fixture.write_until_all_disks_are_used();
    // One disk keeps a part of its reserve, the other not a byte.
    for (disk, free) in small.iter().zip([8 << 20, 0]) {
        disk.fill_until_free(free);
        fixture.write(8);
        fixture.await_three_copies();
    }
}

#[test]
fn a_container_in_which_all_replicas_lack_a_block_is_still_copied() {
    lose_a_block_and_a_replica(|_, _| {});
}

#[test]
fn a_datanode_that_has_failed_to_repair_its_lost_replica_gets_a_copy() {
    lose_a_block_and_a_replica(|cluster, lost| {
        // SCM may have closed it already.
        cluster.ozone(&["admin", "container", "close", &lost.container.to_string()]);
        wait_for(TIMEOUT, || {
            let log = cluster.log(Daemon::Datanode(1));
            log.contains("SCM command failed").then_some(()).ok_or(log)
        });
    });
}

fn lose_a_block_and_a_replica(in_between: impl FnOnce(&Daemons, &BlockLocation)) {
    let mut fixture = Fixture::start(3, None);
    let lost = fixture.put_beside_files();
    for file in fixture
        .disks
        .iter()
        .flatten()
        .filter_map(|dir| lost.file(dir))
    {
        fs::remove_file(file).unwrap();
    }
    let checked = fixture.cluster.ozone(&["admin", "fsck", "--deep"]);
    assert_eq!(checked.status.code(), Some(2), "{checked:?}");
    in_between(&fixture.cluster, &lost);
    fixture.cluster.kill9(Daemon::Datanode(1));
    fixture.empty_disks(1);
    fixture.cluster.start_one(Daemon::Datanode(1));
    fixture.await_three_copies();
    fixture
        .cluster
        .doctor()
        .finds("containers_damaged", &["1 container"]);
    fixture.cluster.kill9(Daemon::Scm);
}
