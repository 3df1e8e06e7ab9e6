//! The output and the exit codes, a healthy cluster, and the coverage of the rules.
//!
//! `MEASURE`: the number of diagnoses under load. With it, none may have a finding, which takes a quiet machine.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::doctor::Doctor;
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

/// Waits for the exit code, and for text output with all `phrases`.
fn await_text(doctor: &Doctor, code: i32, phrases: &[&str]) {
    wait_for(TIMEOUT, || {
        let output = doctor.run(&[]);
        let text = String::from_utf8_lossy(&output.stdout);
        let is_complete = phrases.iter().all(|phrase| text.contains(phrase));
        (is_complete && output.status.code() == Some(code))
            .then(|| println!("{text}"))
            .ok_or(format!("{output:?}"))
    });
}

#[test]
fn the_text_has_problem_cause_effect_and_command_and_the_exit_code_follows_the_worst_finding() {
    let disk = PowerDisk::new();
    let mut cluster = up_on(&disk, 1);
    let (doctor, bucket) = (cluster.doctor(), cluster.bucket("vol", "bucket"));
    await_text(&doctor, 0, &["The cluster is healthy, with 1 datanode"]);

    cluster.sh("bucket setquota --space-quota 1000B vol/bucket");
    write_durably(&bucket.join("first"), &[1; 950]).unwrap();
    await_text(
        &doctor,
        0,
        &["The cluster is healthy", "is close to its space quota"],
    );

    write_durably(&bucket.join("second"), &[1; 50]).unwrap();
    let parts = [
        "One problem needs attention",
        "has reached its space quota",
        "It uses",
        "EDQUOT",
        "ozone sh bucket setquota",
    ];
    await_text(&doctor, 1, &parts);

    cluster.kill9();
    await_text(
        &doctor,
        2,
        &["2 problems need attention", "No OM leads", "No SCM leads"],
    );
    let unreadable = doctor.run(&["--set", "ozone.om.address=:::"]);
    assert_eq!(unreadable.status.code(), Some(3), "{unreadable:?}");
    assert_eq!(doctor.run(&["--bogus"]).status.code(), Some(3));
}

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

#[test]
fn every_rule_has_a_test_that_waits_for_its_finding() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = find(&tests.join("tests/doctor"), &|_| true);
    files.push(tests.join("wire/tests/wire/doctor.rs"));
    files.push(tests.join("tests/servers/garbage/command.rs"));
    files.push(tests.join("tests/servers/upgrade.rs"));
    files.push(tests.join("tests/s3/object_store/abandoned.rs"));
    files.push(tests.join("tests/s3/webhooks.rs"));
    files.push(tests.join("tests/mount/kept_files.rs"));
    files.extend(find(&tests.join("tests/servers/installation"), &|_| true));
    let mut code: String = files
        .iter()
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    code.retain(|character| !character.is_whitespace());
    let rules = find(&tests.join("../recon/src/doctor/rules"), &|file| {
        !file.ends_with("mod.rs")
    });
    let rules: Vec<_> = rules
        .iter()
        .map(|file| file.file_stem().unwrap().to_str().unwrap())
        .collect();
    let is_tested = |rule: &&&str| {
        ["finds", "finds_during"]
            .iter()
            .any(|call| code.contains(&format!(".{call}(\"{rule}\"")))
    };
    let untested: Vec<_> = rules.iter().filter(|rule| !is_tested(rule)).collect();
    assert!(
        rules.len() >= 25 && untested.is_empty(),
        "{untested:?} of {rules:?}"
    );
}
