//! `ozone admin om checksum`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use ozone_tests::cluster::copy_binary;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const CHECKSUM: [&str; 3] = ["admin", "om", "checksum"];

/// Starts a cluster without a mount or a gateway, so that only the test's commands enter the OM's log.
fn idle_cluster() -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.set("ozone.security.allow.other.users", "true");
    cluster.start_servers();
    // The OM would otherwise record its administrators some seconds later.
    cluster.succeed(&["user", "sync"]);
    cluster
}

fn checksum(cluster: &Daemons) -> Value {
    serde_json::from_str(&cluster.succeed(&CHECKSUM)).unwrap()
}

#[test]
fn the_checksum_changes_with_a_write_and_survives_a_crash() {
    let mut cluster = idle_cluster();
    cluster.succeed(&["sh", "volume", "create", "/vol"]);
    let before = checksum(&cluster);
    cluster.succeed(&["sh", "bucket", "create", "/vol/bucket"]);
    let after = checksum(&cluster);
    assert!(after["appliedIndex"].as_u64() > before["appliedIndex"].as_u64());
    assert_ne!(after["checksum"], before["checksum"]);
    let [old, new] = [&before, &after].map(|report| &report["tables"]["bucketTable"]);
    assert_ne!(new["checksum"], old["checksum"]);
    assert_eq!(new["rows"], old["rows"].as_u64().unwrap() + 1);

    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
    assert_eq!(checksum(&cluster)["tables"], after["tables"]);
}

#[test]
fn an_ordinary_user_is_refused() {
    let cluster = idle_cluster();
    // The build directory may be inaccessible to other users.
    let program = cluster.dir().join("ozone-copy");
    copy_binary(&program);
    for path in [cluster.dir(), &program] {
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }
    let om = format!("ozone.om.address={}", cluster.property("ozone.om.address"));
    let output = Command::new(&program)
        .args(["--set", &om])
        .args(CHECKSUM)
        .current_dir("/")
        .uid(65_534)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(255), "{stderr}");
    assert!(stderr.starts_with("PERMISSION_DENIED"), "{stderr}");
}
