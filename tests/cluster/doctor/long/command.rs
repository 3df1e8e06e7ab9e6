//! The long tests of [`crate::command`].
//!
//! `MEASURE`: the number of diagnoses under load. With it, none may have a finding, which takes a quiet machine.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::{SetOnDrop, wait_for};

use crate::fixture::{TIMEOUT, up_on};

/// The rules that report a delay, which a starved machine does have.
const DELAYS: [&str; 12] = [
    "disk_slow",
    "link_slow",
    "no_leader",
    "log_stalled",
    "datanode_silent",
    "datanode_unreachable",
    "pipeline_lagging",
    "copies_unconfirmed",
    "no_pipeline",
    "disk_stalled",
    "mount_silent",
    "lease_wait",
];

/// Writes files through one mount, and reads and deletes them through the other.
fn churn([own, other]: [&Path; 2], rounds: &AtomicU64, stop: &AtomicBool) {
    while !stop.load(Ordering::Acquire) {
        let round = rounds.fetch_add(1, Ordering::Relaxed);
        let (name, content) = (round.to_string(), bytes(round, 100 << (round % 4 * 4)));
        write_durably(&own.join(&name), &content).unwrap();
        assert!(fs::read(other.join(&name)).unwrap() == content);
        fs::remove_file(other.join(&name)).unwrap();
    }
}

#[test]
fn a_healthy_cluster_under_load_has_no_finding() {
    let (disk, measured) = (PowerDisk::new(), number("MEASURE", 0));
    let cluster = up_on(&disk, 3);
    let (first, mount) = (cluster.bucket("vol", "bucket"), cluster.mount_again());
    let (doctor, second) = (cluster.doctor(), mount.path().join("vol/bucket"));
    let (rounds, stop) = (&AtomicU64::new(0), &AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _done = SetOnDrop(stop);
        let directions = [[&*first, &*second], [&*second, &*first]];
        let workers = directions.map(|mounts| scope.spawn(move || churn(mounts, rounds, stop)));
        let mut clean = 0;
        while clean < measured.max(20) || rounds.load(Ordering::Relaxed) < 40 {
            assert!(!workers.iter().any(|worker| worker.is_finished()));
            wait_for(TIMEOUT, || {
                let mut findings = doctor.findings();
                findings.retain(|it| measured > 0 || !it.is_slowness_notice());
                // A datanode that is delayed lacks the newest commits.
                let is_delayed = findings.iter().any(|it| DELAYS.contains(&&*it.rule));
                let is_excused = |rule: &str| {
                    measured == 0
                        && (DELAYS.contains(&rule) || (is_delayed && rule == "under_replicated"))
                };
                assert!(
                    findings.iter().all(|it| is_excused(&it.rule)),
                    "{findings:#?}"
                );
                findings
                    .is_empty()
                    .then_some(())
                    .ok_or(format!("{findings:#?}"))
            });
            clean += 1;
        }
    });
}
