//! `ozone freon` against a cluster.

use std::fs;
use std::process::Output;

use ozone_tests::ozone_fs::ok;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a generator on the keys under `prefix`, without checking its exit code.
pub(crate) fn freon(cluster: &Cluster, generator: &str, prefix: &str, more: &[&str]) -> Output {
    let load = cluster.unique("load");
    let target = ["-v", &load, "-b", "keys", "-p", prefix];
    cluster.ozone(&[&["freon", generator], &target[..], more].concat())
}

#[test]
fn validation_detects_modified_and_missing_keys() {
    let cluster = Cluster::shared();
    let options = ["-n", "8", "-t", "2", "-s", "100KB"];
    let created = freon(&cluster, "ozone-client-key-generator", "p", &options);
    assert!(created.status.success(), "{}", stderr(&created));
    let dir = cluster
        .mountpoint()
        .join(cluster.unique("load"))
        .join("keys/p");
    let mut content = fs::read(dir.join("5")).unwrap();
    content[60_000] ^= 1;
    fs::write(dir.join("5"), content).unwrap();
    let checked = freon(&cluster, "ockv", "p", &["-n", "9", "-f"]);
    assert_eq!(checked.status.code(), Some(255));
    let stderr = stderr(&checked);
    assert!(stderr.contains("digest of p/5"), "{stderr}");
    assert!(
        stderr.contains("key-validate 8 failed: KEY_NOT_FOUND"),
        "{stderr}"
    );
    assert!(
        stderr.contains("One or more freon test is failed."),
        "{stderr}"
    );
    assert!(stderr.contains("Failures: 2\nSuccessful executions: 7"));
}

#[test]
fn generators_create_the_requested_buckets_keys_and_files() {
    let cluster = Cluster::start(ClusterOptions::default());
    for line in [
        "freon ombg -n 3 -v load -p bucket",
        "freon dfsg -n 2 -s 7 -p run --path ofs:///load/bucket2/dir",
        "freon rk --num-of-volumes 1 --num-of-buckets 2 --num-of-keys 3",
    ] {
        let output = cluster.ozone(&line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let count = |pattern| ok(&cluster, &["-stat", "%n", pattern]).lines().count();
    assert_eq!(count("/load/bucket[0-2]"), 3);
    assert_eq!(count("/load/bucket2/dir/run/*"), 2);
    assert_eq!(count("/vol-0-*/bucket-[01]-*/key-[0-2]-*"), 6);
}

#[test]
fn the_summary_of_randomkeys_has_measured_times() {
    let cluster = Cluster::start(ClusterOptions::default());
    let line = "freon rk --num-of-volumes 1 --num-of-buckets 1 --num-of-keys 4 --num-of-threads 1 --key-size 3MB";
    let summary = cluster.succeed(&line.split(' ').collect::<Vec<_>>());
    let value = |name| {
        summary
            .lines()
            .find_map(|line| line.split_once(name))
            .unwrap()
            .1
    };
    assert_eq!(value("Total bytes written: "), (12 << 20).to_string());
    let (write, total) = (value("key write: "), value("Total Execution time: "));
    assert!("00:00:00,000" < write && write < total, "{summary}");
    assert_eq!(
        ok(&cluster, &["-stat", "%b", "/vol-0-*/*/key-3-*"]).trim(),
        (3 << 20).to_string()
    );
}
