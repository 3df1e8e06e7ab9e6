//! Hadoop's contract tests. `SUITES=Rename,Seek` selects suites.

use std::process::Stdio;

use ozone_tests::hadoop::Endpoint;
use ozone_tests::java::java;
use ozone_tests::{DaemonOptions, Daemons};

/// The name of a suite in `tests/java/contract/Suites.java`, its numbers of passed and skipped tests, and its failures.
pub(crate) type Suite = (&'static str, usize, usize, &'static [&'static str]);

/// The results of Apache Ozone 2.2.0. The client causes the one failure.
const ON_OZONE: &[Suite] = &[
    ("BulkDelete", 16, 3, &[]),
    ("ContentSummary", 2, 0, &[]),
    ("CopyFromLocal", 15, 0, &[]),
    ("Create", 14, 2, &[]),
    ("Delete", 8, 0, &[]),
    ("GetFileStatus", 20, 0, &[]),
    ("LeaseRecovery", 3, 0, &[]),
    ("Mkdir", 8, 0, &[]),
    ("Open", 27, 0, &[]),
    ("Rename", 10, 0, &[]),
    ("Seek", 18, 0, &[]),
    ("SetTimes", 0, 0, &["testSetTimesNonexistentFile"]),
    ("Unbuffer", 6, 0, &[]),
    ("VectoredRead", 46, 0, &[]),
];

/// The options that are true in Apache Ozone's contract, and `supports-settimes`.
const OZONE_OPTIONS: &[&str] = &[
    "create-visibility-delayed",
    "is-blobstore",
    "is-case-sensitive",
    "rejects-seek-past-eof",
    "rename-returns-false-if-dest-exists",
    "rename-returns-false-if-source-missing",
    "supports-getfilestatus",
    "supports-hflush",
    "supports-hsync",
    "supports-seek",
    "supports-seek-on-closed-file",
    "supports-settimes",
    "supports-strict-exceptions",
    "supports-unbuffer",
];

/// Runs suites in `/vol/bucket/test`, and asserts their results. `options` are the true keys below `fs.contract`.
pub(crate) fn assert_results(endpoint: &Endpoint, options: &[&str], suites: &[Suite]) {
    let mut suites = suites.to_vec();
    if let Ok(selected) = std::env::var("SUITES") {
        suites.retain(|suite| selected.split(',').any(|name| name == suite.0));
        assert!(!suites.is_empty(), "no suite is named {selected}");
    }
    let scratch = tempfile::tempdir().unwrap();
    let output = java("contract")
        .args(["Contract", &format!("{}/vol/bucket/test", endpoint.uri)])
        .arg("fs.contract.test.random-seek-count=10")
        .args(options.iter().map(|key| format!("fs.contract.{key}=true")))
        .args(
            endpoint
                .settings
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        )
        .args(suites.iter().map(|suite| suite.0))
        .current_dir(&scratch)
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{report}");
    let mut differences = Vec::new();
    for expected in suites {
        let [passed, skipped, mut failed] = ["passed", "skipped", "failed"].map(|outcome| {
            let prefix = format!("{outcome} {} ", expected.0);
            let tests = report.lines().filter_map(|line| line.strip_prefix(&prefix));
            tests.collect::<Vec<_>>()
        });
        failed.sort_unstable();
        let found = (expected.0, passed.len(), skipped.len(), &failed[..]);
        println!("{found:?}, skipped: {skipped:?}");
        if found != expected {
            differences.push(format!("{found:?} instead of {expected:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
#[ignore = "part of make conformance"]
fn ofs_has_the_results_of_apache_ozone() {
    let mut cluster = Daemons::new(DaemonOptions::default());
    cluster.start_servers();
    assert_results(&cluster.ofs().with_hsync(), OZONE_OPTIONS, ON_OZONE);
}
