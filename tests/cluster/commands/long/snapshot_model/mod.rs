//! A model test of snapshots under random changes, kills and power cuts. Every snapshot must match the tree at its
//! creation, and deleting everything must free all blocks.

mod kills;
mod protection;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::content::{number, rng};
use ozone_tests::corrupt::find;
use ozone_tests::power::PowerDisk;
use ozone_tests::tree::{Change, Tree, assert_same, scan};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;
use rand::rngs::StdRng;

const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes written by the readiness probe, which may stay allocated while the cluster runs.
const PROBE_BYTES: u64 = 64 << 10;

struct Model {
    cluster: Cluster,
    /// Outlives the cluster.
    disk: PowerDisk,
    bucket: PathBuf,
    rng: StdRng,
    recorded: BTreeMap<String, Tree>,
    taken: u32,
}

impl Model {
    fn new() -> Self {
        let disk = PowerDisk::new();
        let sets = [
            "ozone.block.deleting.service.interval=300ms",
            "ozone.snapshot.deleting.service.interval=300ms",
            "ozone.om.freed.block.grace=500ms",
        ];
        let cluster = Cluster::start(ClusterOptions {
            dir: Some(disk.path().join("data")),
            sets: sets.map(str::to_owned).to_vec(),
            ..Default::default()
        });
        let bucket = cluster.bucket("vol", "bucket");
        Self {
            disk,
            cluster,
            bucket,
            rng: rng(),
            recorded: BTreeMap::new(),
            taken: 0,
        }
    }

    fn sh(&self, args: &[&str]) {
        let output = self.cluster.ozone(&[&["sh", "snapshot"], args].concat());
        assert!(output.status.success(), "{args:?}: {output:?}");
    }

    fn change(&mut self) {
        // Many random changes fail, because a name is missing or exists.
        let _ = Change::random(&mut self.rng).apply(&self.bucket);
    }

    /// Syncs first, because a snapshot contains only committed data.
    fn take(&mut self) {
        let root = File::open(&self.bucket).unwrap();
        nix::unistd::syncfs(&root).unwrap();
        let entries = scan(&self.bucket);
        let name = format!("snap{}", self.taken);
        self.taken += 1;
        self.sh(&["create", "vol/bucket", &name]);
        self.recorded.insert(name, entries);
    }

    fn delete(&mut self) {
        let at = self.rng.random_range(0..self.recorded.len().max(1));
        let Some(name) = self.recorded.keys().nth(at).cloned() else {
            return;
        };
        self.recorded.remove(&name);
        self.sh(&["delete", "vol/bucket", &name]);
    }

    fn interrupt(&mut self, round: usize) {
        match round % 3 {
            0 => self.cluster.stop(),
            1 => self.cluster.kill9(),
            _ => self.disk.power_cut(&mut self.cluster),
        }
        self.cluster.restart();
    }

    fn check(&self, when: &str) {
        let snapshot_dir = self.bucket.join(".snapshot");
        let mut names: Vec<_> = fs::read_dir(&snapshot_dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert!(names.iter().eq(self.recorded.keys()), "{when}: {names:?}");
        for (name, entries) in &self.recorded {
            assert_same(
                entries,
                &scan(&snapshot_dir.join(name)),
                &format!("{when}: {name}"),
            );
        }
    }
}

/// Returns the bytes allocated to block files on the datanode.
fn used(dir: &Path) -> u64 {
    let is_block = |path: &Path| path.extension().is_some_and(|e| e == "block");
    let files = find(&dir.join("datanode-1/data"), &is_block);
    let sizes = files
        .iter()
        .filter_map(|file| Some(file.metadata().ok()?.blocks() * 512));
    sizes.sum()
}

#[test]
fn snapshots_are_immutable_across_changes_kills_and_power_cuts() {
    let mut model = Model::new();
    for round in 0..number("ROUNDS", 3) {
        for _ in 0..5 {
            (0..40).for_each(|_| model.change());
            match model.rng.random_range(0..4) {
                0 => model.delete(),
                _ => model.take(),
            }
        }
        model.check(&format!("round {round}, before"));
        model.interrupt(round);
        model.check(&format!("round {round}, after"));
    }
    while !model.recorded.is_empty() {
        model.delete();
    }
    for entry in fs::read_dir(&model.bucket).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() && !path.is_symlink() {
            true => fs::remove_dir_all(path).unwrap(),
            false => fs::remove_file(path).unwrap(),
        }
    }
    wait_for(RECLAIM_TIMEOUT, || match used(model.cluster.dir()) {
        used if used <= PROBE_BYTES => Ok(()),
        used => Err(format!("blocks use {used} bytes")),
    });
}
