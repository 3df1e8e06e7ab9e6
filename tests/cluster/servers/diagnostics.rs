//! A waiting process logs the server that it needs, and health reports and shutdown logs are readable.

use std::time::Duration;

use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, http};

const LOG_TIMEOUT: Duration = Duration::from_secs(30);

fn wait_for_words(cluster: &Daemons, daemon: Daemon, words: &[&str]) {
    wait_for(LOG_TIMEOUT, || {
        let log = cluster.log(daemon);
        let has_words = |line: &str| words.iter().all(|word| line.contains(word));
        match log.lines().any(has_words) {
            true => Ok(()),
            false => Err(format!("no line with {words:?} in: {log}")),
        }
    });
}

#[test]
fn a_waiting_datanode_and_mount_log_the_missing_server() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.spawn(Daemon::Datanode(1));
    cluster.spawn(Daemon::Mount);
    let key = "ozone.scm.datanode.address";
    let scm = cluster.property(key).to_owned();
    wait_for_words(&cluster, Daemon::Datanode(1), &["WARN", key, &scm]);
    let om = cluster.property("ozone.om.address").to_owned();
    wait_for_words(&cluster, Daemon::Mount, &["waiting for an OM", &om]);
}

#[test]
fn om_health_is_structured_and_a_clean_stop_logs_no_errors() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    cluster.bucket("vol", "bucket");
    let (code, body) = http::get(cluster.om_http(), "/health").unwrap();
    assert_eq!(code, 200, "{body}");
    let health: serde_json::Value = serde_json::from_str(&body).unwrap();
    let details = &health["details"];
    assert_eq!(details["role"], "LEADER", "{body}");
    for number in ["term", "lastLog", "committed", "applied"] {
        assert!(details[number].is_u64(), "{number} in {body}");
    }
    let before = cluster.log().len();
    cluster.stop();
    let log = cluster.log();
    let complaint = |line: &&str| line.contains("ERROR") || line.contains("fuser::mnt");
    let complaints: Vec<_> = log[before..].lines().filter(complaint).collect();
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}
