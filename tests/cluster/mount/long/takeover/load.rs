//! Crashes and upgrades at random moments, while the programs of `load.py` run and check their results.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ozone_tests::Cluster;
use ozone_tests::cluster::binary;
use ozone_tests::content::{bytes, number, rng, write_durably};
use rand::RngExt;

use crate::takeover::{CRASH_LOOP, Fixture, without_evictions};

const PROGRAMS: [&str; 8] = [
    "database",
    "appender",
    "appender",
    "archives",
    "names",
    "lock_holder",
    "snapshot_reader",
    "objects",
];
/// These also run on the other mount, with the same files. They may get no error there.
const RIVALS: [&str; 2] = ["database", "appender"];
/// Pacing: the longest time between two takeovers. A new server begins to buffer within it.
const MAX_PAUSE_MS: u64 = 3000;

struct Load(Vec<(&'static str, Child)>);

impl Load {
    /// `errors` is "allowed" if a descriptor with unsynced writes may fail, or else "forbidden".
    fn start(fixture: &Fixture, errors: &str) -> Self {
        write_durably(&fixture.there("data"), &bytes(1, 3 << 20)).unwrap();
        fs::create_dir(fixture.there(".snapshot/first")).unwrap();
        fixture.cluster.sh("bucket create --layout obs vol/objects");
        let (here, there) = (fixture.mount.path(), fixture.cluster.mountpoint());
        let mut load = Self(Vec::new());
        for name in PROGRAMS {
            load.add(name, [here, &there], errors);
        }
        for name in RIVALS {
            load.add(name, [&there, here], "forbidden");
        }
        load
    }

    /// Returns after the program's first step.
    fn add(&mut self, name: &'static str, mounts: [&Path; 2], errors: &str) {
        let mut command = Command::new("python3");
        command
            .args(["-c", include_str!("load.py"), name, errors])
            .args(mounts);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        self.0.push((name, child));
        assert!(lines.next().is_some(), "{name} has failed");
    }

    /// Lets the programs check their files and exit.
    fn finish(mut self) {
        for (_, child) in &mut self.0 {
            drop(child.stdin.take());
        }
        for (name, child) in &mut self.0 {
            assert!(child.wait().unwrap().success(), "{name} has failed");
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        for (_, child) in &mut self.0 {
            // Its exit may wait for the end of the mount.
            let _ = child.kill();
        }
    }
}

/// The programs expect the volume `vol`, and leave much garbage.
fn own_fixture() -> Fixture {
    Fixture::on(Cluster::start(without_evictions()), |_| {
        Command::new(binary())
    })
}

fn pause(rng: &mut impl RngExt) {
    std::thread::sleep(Duration::from_millis(rng.random_range(0..MAX_PAUSE_MS)));
}

#[test]
fn upgrades_cause_no_error() {
    let (fixture, mut rng) = (own_fixture(), rng());
    let load = Load::start(&fixture, "forbidden");
    for _ in 0..number("UPGRADES", 3) {
        pause(&mut rng);
        fixture.upgrade();
    }
    load.finish();
}

#[test]
fn kills_lose_and_double_no_byte_without_an_error() {
    let (fixture, mut rng) = (own_fixture(), rng());
    let load = Load::start(&fixture, "allowed");
    for kill in 1..=number("KILLS", 6) {
        pause(&mut rng);
        fixture.crash();
        // An upgrade ends the row of crashes.
        if kill.is_multiple_of(CRASH_LOOP - 2) {
            fixture.upgrade();
        }
    }
    load.finish();
}
