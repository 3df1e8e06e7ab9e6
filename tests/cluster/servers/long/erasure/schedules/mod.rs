//! The space of erasure-coded buckets that have a snapshot schedule.

mod periods;

use std::fs;
use std::path::Path;
use std::time::Duration;

use ozone_tests::ageing::EAGER;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::erasure::SCHEME;
use ozone_tests::schedule::{await_snapshot, scheduled};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, blocks};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(240);
/// A write can leave a short piece inline, and a snapshot keeps it there.
const MAX_INLINE_BYTES: u64 = 256 << 10;
const DATA: &str = "vol/data";

/// Five datanodes, on which data is cold after some periods of a schedule.
fn options(replication: &'static str) -> DaemonOptions {
    let own = [
        ("ozone.om.conversion.delay", "4s"),
        // A stripe needs every datanode, also on a busy machine.
        ("ozone.scm.stale.node.interval", "5m"),
        ("ozone.scm.dead.node.interval", "10m"),
    ];
    DaemonOptions {
        datanodes: 5,
        replication,
        properties: [&EAGER[..], &own].concat(),
        ..DaemonOptions::default()
    }
}

fn json(cluster: &Daemons, line: &str) -> Value {
    serde_json::from_str(&cluster.succeed_line(line)).unwrap()
}

/// Waits until the `needed` bytes are in blocks, no garbage is due, and all disks together hold at most `limit` bytes.
/// Prints the ratio.
fn await_cold(cluster: &Daemons, label: &str, needed: usize, limit: usize) {
    let used = wait_for(TIMEOUT, || {
        let [stored, collectable, freed] =
            cluster.garbage_totals(["stored", "collectable", "freed"]);
        let disks = cluster
            .datanode_numbers()
            .map(|n| blocks::used(&cluster.data_dir(n)));
        let used: u64 = disks.sum();
        let is_cold = stored + MAX_INLINE_BYTES >= needed as u64
            && collectable + freed == 0
            && used <= limit as u64;
        is_cold.then_some(used).ok_or(format!(
            "{label}: {needed} bytes take {used}, and the limit is {limit}; \
             the OM has stored {stored}, collectable {collectable}, freed {freed}"
        ))
    });
    let ratio = used as f64 / needed as f64;
    println!("{label}: {needed} bytes take {used}, or {ratio:.2} for each");
}

#[track_caller]
fn assert_content(path: &Path, expected: &[u8]) {
    let found = fs::read(path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    assert!(found == expected, "{path:?} differs");
}

#[test]
fn small_files_that_are_loaded_under_a_schedule_take_at_most_1_8_bytes_for_each_byte() {
    const BATCHES: usize = 4;
    const FILES: usize = 120;
    // The smaller files are inline at first, and the others are staged.
    let content = |n: usize| bytes(n as u64, [20 << 10, 80 << 10][n % 2]);
    let mut cluster = Daemons::start(options(SCHEME));
    let dir = cluster.bucket("vol", "data");
    cluster.succeed_line("sh snapshot schedule set vol/data --every 1s --keep 500");
    let mut snapshots = Vec::new();
    for end in (1..=BATCHES).map(|batch| batch * FILES) {
        for n in end - FILES..end {
            fs::write(dir.join(n.to_string()), content(n)).unwrap();
        }
        snapshots.push((await_snapshot(&dir), end));
    }
    cluster.stop(Daemon::Mount);

    let needed = (0..BATCHES * FILES).map(|n| content(n).len()).sum();
    await_cold(&cluster, "loaded under a schedule", needed, needed * 9 / 5);
    cluster.start_one(Daemon::Mount);
    for (root, end) in snapshots.into_iter().chain([(dir, BATCHES * FILES)]) {
        (0..end).for_each(|n| assert_content(&root.join(n.to_string()), &content(n)));
    }
}

#[test]
fn a_bucket_that_is_converted_under_a_schedule_takes_at_most_1_8_bytes_for_each_byte() {
    const SIZE: usize = 18 << 20;
    let mut cluster = Daemons::start(options("THREE"));
    let (dir, content) = (cluster.bucket("vol", "data"), bytes(1, SIZE));
    write_durably(&dir.join("file"), &content).unwrap();
    cluster.succeed_line("sh snapshot schedule set vol/data --every 1s --keep 3");
    let name = wait_for(TIMEOUT, || {
        scheduled(&dir).pop().ok_or("no snapshot".into())
    });
    cluster.stop(Daemon::Mount);

    cluster.succeed_line(&format!(
        "sh bucket set-replication-config -t EC -r {SCHEME} --wait {DATA}"
    ));
    await_cold(&cluster, "converted under a schedule", SIZE, SIZE * 9 / 5);
    let info = json(&cluster, &format!("sh snapshot info {DATA} {name}"));
    assert_eq!(info["referencedSize"], SIZE);
    assert_eq!(info["exclusiveReplicatedSize"], 0);
    cluster.start_one(Daemon::Mount);
    for root in [dir.join(".snapshot").join(name), dir] {
        assert_content(&root.join("file"), &content);
    }
}
