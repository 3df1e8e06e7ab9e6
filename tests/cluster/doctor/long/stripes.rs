//! The doctor, fsck and Recon on a key that is staged, converted, damaged and lost.

use ozone_tests::blocks::BlockLocation;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, corrupt, http};
use serde_json::{Value, json};

use crate::fixture::{Background, KEY, TIMEOUT, options, start, store_key};

fn await_survives(cluster: &Daemons, datanodes: u64) {
    wait_for(TIMEOUT, || {
        let said: Value =
            serde_json::from_slice(&cluster.doctor().run(&["--json"]).stdout).unwrap();
        (said["survives"]["datanodes"] == datanodes)
            .then_some(())
            .ok_or(said.to_string())
    });
}

fn await_fsck(cluster: &Daemons, status: &str, units: usize) {
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "fsck", "--settle=0s"]);
        let said = String::from_utf8(output.stdout).unwrap();
        let phrases = [
            format!("{status} /{KEY}"),
            format!("has {units} of 9 units"),
        ];
        phrases
            .iter()
            .all(|it| said.contains(it))
            .then_some(())
            .ok_or(said)
    });
}

/// Waits for a reply of Recon that has all `fields`, at any depth.
fn await_recon(cluster: &Daemons, path: &str, fields: &Value) {
    wait_for(TIMEOUT, || {
        let (_, body) = http::get(cluster.http_port(Daemon::Recon), &format!("/api/v1/{path}"))?;
        let mut fields = fields.as_object().unwrap().iter();
        fields
            .all(|(name, value)| body.contains(&format!("{name:?}:{value}")))
            .then_some(())
            .ok_or(body)
    });
}

#[test]
fn staged_data_survives_two_failures_and_striped_data_as_many_as_it_has_spare_units() {
    let mut cluster = start(DaemonOptions {
        replication: "rs-6-3-1024k",
        properties: vec![
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
            ("ozone.om.freed.block.grace", "1s"),
            ("ozone.block.deleting.service.interval", "1s"),
        ],
        ..options(9)
    });
    cluster.start_one(Daemon::Recon);
    let doctor = cluster.doctor();
    doctor.clears("no_pipeline");
    store_key(&cluster);
    let staged = doctor.finds("unconverted", &["/vol/bucket", "2 datanodes, not of 3"]);
    assert_eq!(staged.severity, "notice");
    assert_eq!(staged.command, "ozone admin compact '/vol/bucket'");
    await_survives(&cluster, 2);
    await_recon(
        &cluster,
        "live",
        &json!({"name": "Converting /vol/bucket", "remaining": 1100 << 10}),
    );

    cluster.kill9(Daemon::Datanode(9));
    doctor.finds("datanode_silent", &[]);
    let compaction = Background::start(cluster.command(&["admin", "compact", "/vol/bucket"]));
    doctor.finds("conversion_failing", &["/vol/bucket"]);
    drop(compaction);
    cluster.start_one(Daemon::Datanode(9));
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "compact", "/vol/bucket"]);
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    doctor.clears("unconverted");
    doctor.clears("conversion_failing");
    await_survives(&cluster, 3);
    await_recon(
        &cluster,
        "containers",
        &json!({"minReplicaCount": 6, "actualReplicaCount": 9, "replicaIndex": 9}),
    );

    // Two units hold the data, three its parity, and four nothing.
    let block = BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", KEY])).remove(0);
    let mut files = Vec::from_iter((1..=9).filter_map(|n| {
        let file = block.file(&cluster.data_dir(n))?;
        Some((file.metadata().ok()?.len(), Daemon::Datanode(n), file))
    }));
    files.retain(|(length, ..)| *length > 0);
    files.sort();
    assert_eq!(files.len(), 5);
    cluster.succeed(&["admin", "replicationmanager", "stop"]);
    corrupt::flip(&files[0].2, 7);
    wait_for(TIMEOUT, || {
        let fsck = cluster.ozone(&["admin", "fsck", "--deep", "--settle=0s", KEY]);
        let said = String::from_utf8(fsck.stdout).unwrap();
        said.contains("from offset 0").then_some(()).ok_or(said)
    });
    await_fsck(&cluster, "UNDER_REPLICATED", 8);
    doctor.finds("under_replicated", &["1 container"]);
    await_survives(&cluster, 2);

    files[1..3].iter().for_each(|it| cluster.kill9(it.1));
    await_fsck(&cluster, "UNDER_REPLICATED", 6);
    await_survives(&cluster, 0);
    cluster.kill9(files[3].1);
    await_fsck(&cluster, "UNREADABLE", 5);
    let unreadable = doctor.finds("copies_unconfirmed", &["Too few datanodes answer"]);
    assert_eq!(unreadable.severity, "critical");

    files[1..4].iter().for_each(|it| cluster.start_one(it.1));
    cluster.succeed(&["admin", "replicationmanager", "start"]);
    await_survives(&cluster, 3);
}
