//! `snapshot delete --dry-run`, against the space that the deletion frees.

use std::fs;

use ozone_tests::ageing::EAGER;
use ozone_tests::content::bytes;
use ozone_tests::{DaemonOptions, Daemons};
use serde_json::Value;

use super::MIB;

#[test]
fn a_dry_run_omits_the_blocks_of_copies_clones_and_restored_files() {
    let cluster = Daemons::start(DaemonOptions {
        properties: EAGER.to_vec(),
        ..DaemonOptions::default()
    });
    let sh = |line: &str| cluster.succeed(&Vec::from_iter(format!("sh {line}").split(' ')));
    let bucket = cluster.bucket("vol", "bucket");
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, 5 * MIB)).unwrap();
    let names = ["cloned", "copied", "restored", "lost"];
    for name in names {
        sh(&format!("key put vol/bucket/{name} {}", local.display()));
        if name == "cloned" {
            sh("snapshot create vol/bucket origin");
            sh("bucket clone /vol/bucket origin /vol/clone");
            sh("snapshot delete vol/bucket origin");
        }
    }
    sh("snapshot create vol/bucket old");
    sh("key cp vol/bucket copied copy");
    for name in names {
        fs::remove_file(bucket.join(name)).unwrap();
    }
    sh("snapshot restore vol/bucket old restored --no-undo");

    let report: Value =
        serde_json::from_str(&sh("snapshot delete --dry-run vol/bucket old")).unwrap();
    let freed = 5 * MIB as u64;
    assert_eq!(report["freedBytes"], freed, "{report}");
    assert_eq!(report["freedReplicatedBytes"], 3 * freed);
    let [info, listed]: [Value; 2] = ["info vol/bucket old", "list vol/bucket"]
        .map(|line| serde_json::from_str(&sh(&format!("snapshot {line}"))).unwrap());
    assert_eq!(listed[0], info);
    assert_eq!(info["referencedSize"], 4 * freed);
    assert_eq!(info["referencedReplicatedSize"], 12 * freed);
    assert_eq!(info["exclusiveSize"], freed);
    assert_eq!(info["exclusiveReplicatedSize"], 3 * freed);
    assert!(info["exclusiveIsLowerBound"].is_null());
    assert_eq!(cluster.garbage_totals(["stored"]), [4 * freed]);
    sh("snapshot delete vol/bucket old");
    cluster.await_stored_at_most(3 * freed + MIB as u64);
    assert_eq!(cluster.garbage_totals(["stored"]), [3 * freed]);
}
