//! The accounting of space equals `du` on the datanodes.

use std::fs;

use ozone_tests::Cluster;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use serde_json::{Value, json};

use crate::fixture::{Api, TIMEOUT, with_recon};

const MIB: u64 = 1 << 20;

/// Waits until the shares add up to `du` within 0.1 %, and `condition` holds for them.
fn await_sum(cluster: &Cluster, condition: impl Fn(&Value) -> bool) {
    let du = ["-scB1", "--", "datanode-1", "datanode-2", "datanode-3"];
    let report = wait_for(TIMEOUT, || {
        let used = Api::of(cluster).get("accounting")["used"].clone();
        let sum: u64 = used
            .as_object()
            .unwrap()
            .values()
            .map(|share| share.as_u64().unwrap())
            .sum();
        // A file may vanish while `du` runs.
        let printed = run(
            cluster.dir(),
            "sh",
            &[&["-c", "du \"$@\" | tail -n 1", "du"], &du[..]].concat(),
        );
        let on_disk: u64 = printed.split('\t').next().unwrap().parse().unwrap();
        let report = format!("{used}: sum {sum}, du {on_disk}");
        let is_met = condition(&used) && sum.abs_diff(on_disk) <= on_disk / 1000;
        if is_met { Ok(report) } else { Err(report) }
    });
    println!("{report}");
}

#[test]
fn the_shares_add_up_to_du_through_snapshots_deletions_and_a_crash() {
    let mut cluster = with_recon(
        3,
        &[
            "ozone.block.deleting.service.interval=1s",
            "ozone.om.compaction.delay=1s",
        ],
    );
    let bucket = cluster.bucket("vol", "bucket");
    fs::create_dir(bucket.join("dir")).unwrap();
    for (seed, name, mib) in [(1, "kept", 8), (2, "dir/old", 16)] {
        write_durably(&bucket.join(name), &bytes(seed, (mib * MIB) as usize)).unwrap();
    }
    await_sum(&cluster, |used| {
        used["files"] == 3 * 24 * MIB && used["snapshots"] == 0
    });
    let content = |files, mib: u64| json!({ "files": files, "logical": mib * MIB, "withCopies": 3 * mib * MIB });
    let api = Api::of(&cluster);
    assert_eq!(api.get("accounting?path=/vol/bucket/dir"), content(1, 16));
    assert_eq!(api.get("accounting?user=root"), content(2, 24));

    cluster.sh("snapshot create vol/bucket before");
    fs::remove_file(bucket.join("dir/old")).unwrap();
    let is_held = |used: &Value| used["files"] == 3 * 8 * MIB && used["snapshots"] == 3 * 16 * MIB;
    await_sum(&cluster, is_held);
    assert_eq!(api.get("accounting?path=/vol")["snapshots"], 16 * MIB);
    cluster.kill9();
    cluster.restart();
    await_sum(&cluster, is_held);

    cluster.sh("snapshot delete vol/bucket before");
    await_sum(&cluster, |used| {
        used["files"] == 3 * 8 * MIB && used["snapshots"] == 0
    });
}
