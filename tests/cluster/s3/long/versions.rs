//! Versions together with the shell, quotas, snapshots, conversion and fsck. `tests/s3/versions.py` has the protocol.

use std::fs;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&cluster.sh(line)).unwrap()
}

/// Returns the ids of the entries of `key`, the oldest first.
fn ids(cluster: &Cluster, key: &str) -> Vec<String> {
    let listed = json(cluster, &format!("key versions s3v/bucket/{key}"));
    let entries = listed.as_array().unwrap().iter().rev();
    entries
        .map(|it| it["versionId"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn versions_of_all_interfaces_count_for_quotas_and_survive_conversion_snapshots_and_a_kill() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    cluster.sh("volume create s3v");
    assert!(
        cluster
            .sh_refused("bucket create --layout fso --versioning s3v/tree")
            .contains("snapshots")
    );
    cluster.sh("bucket create --layout obs --versioning --namespace-quota 5 s3v/bucket");
    let mut s3 = S3::of(&cluster, "root");
    let contents = [bytes(1, 100), bytes(2, 100_000), bytes(3, 200_000)];
    let local = cluster.scratch().join("local");
    assert_eq!(s3.call("PUT", "/bucket/key", &contents[0]).status, 200);
    fs::write(cluster.mountpoint().join("s3v/bucket/key"), &contents[1]).unwrap();
    fs::write(&local, &contents[2]).unwrap();
    cluster.sh(&format!("key put s3v/bucket/key {}", local.display()));
    cluster.sh("key rename s3v/bucket key key2");
    assert_eq!(s3.call("PUT", "/bucket/key2", b"").code(), "QuotaExceeded");
    assert_eq!(
        s3.call("DELETE", "/bucket/missing", b"").code(),
        "QuotaExceeded"
    );
    cluster.sh("key delete s3v/bucket/key2");
    cluster.sh("bucket clrquota --namespace-quota s3v/bucket");
    let history = ids(&cluster, "key");
    assert_eq!(history.len(), 4);
    let used = |cluster: &Cluster| json(cluster, "bucket info s3v/bucket")["usedBytes"].clone();
    assert_eq!(used(&cluster), 3 * 500_100);

    let block = |at: usize| {
        let line = format!("key info --version-id {} s3v/bucket/key", history[at]);
        json(&cluster, &line)["ozoneKeyLocations"][0]["localID"].as_u64()
    };
    let before = block(1);
    cluster.sh("bucket set-replication-config --type RATIS --replication ONE --wait s3v/bucket");
    assert_ne!(block(1), before);
    assert_eq!(used(&cluster), 500_100);
    wait_for(Duration::from_secs(300), || {
        block(0).ok_or("the inline version is not packed".to_owned())
    });
    let site = cluster.site_file();
    let fsck = cluster.ozone(&[
        "--conf",
        site.to_str().unwrap(),
        "admin",
        "fsck",
        "--deep",
        "/s3v/bucket/key",
    ]);
    assert!(
        fsck.status.success() && String::from_utf8_lossy(&fsck.stdout).contains("files 3,"),
        "{fsck:?}"
    );

    cluster.sh("snapshot create s3v/bucket before");
    cluster.sh(&format!(
        "key restore --version-id {} s3v/bucket/key",
        history[1]
    ));
    for id in &history[..2] {
        cluster.sh(&format!("key delete --version-id {id} s3v/bucket/key"));
    }
    cluster.sh(&format!(
        "key delete --version-id {} s3v/bucket/key2",
        ids(&cluster, "key2")[1]
    ));
    cluster.sh("snapshot create s3v/bucket after");
    cluster.kill9();
    cluster.restart();
    s3.update_endpoint(&cluster);
    assert_eq!(ids(&cluster, "key")[..2], history[2..]);
    assert_eq!(ids(&cluster, ".snapshot/before/key"), history);
    for (id, content) in history.iter().zip(&contents) {
        let target = (
            "/bucket/.snapshot/before/key",
            &[("versionId", id.as_str())][..],
        );
        assert!(s3.call_with_query("GET", target, b"").body == *content);
    }
    for (key, content) in ["key", "key2"].iter().zip(&contents[1..]) {
        assert!(fs::read(cluster.mountpoint().join("s3v/bucket").join(key)).unwrap() == *content);
    }
    cluster.sh("snapshot diff s3v/bucket before after");
    let diff = wait_for(Duration::from_secs(300), || {
        let report = cluster.sh("snapshot diff --get-report s3v/bucket before after");
        if report.contains("Difference between") {
            Ok(report)
        } else {
            Err(report)
        }
    });
    assert_eq!(
        diff.lines().filter(|line| line.starts_with('+')).count(),
        2,
        "{diff}"
    );
    cluster.sh("snapshot delete s3v/bucket before");
    cluster.sh("snapshot delete s3v/bucket after");
    cluster.sh("bucket delete -r -y s3v/bucket");
}
