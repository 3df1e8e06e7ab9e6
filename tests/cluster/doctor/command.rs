//! The output and the exit codes, a healthy cluster, and the coverage of the rules.

use std::fs;
use std::path::Path;

use ozone_tests::content::write_durably;
use ozone_tests::corrupt::find;
use ozone_tests::doctor::Doctor;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;

use crate::fixture::{TIMEOUT, up_on};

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

#[test]
fn every_rule_has_a_test_that_waits_for_its_finding() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let is_source = |file: &Path| file.extension().is_some_and(|end| end == "rs");
    let files = ["cluster", "wire/tests"]
        .map(|dir| find(&tests.join(dir), &is_source))
        .concat();
    let mut code: String = files
        .iter()
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    code.retain(|character| !character.is_whitespace());
    let rules = find(&tests.join("../services/recon/src/doctor/rules"), &|file| {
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
