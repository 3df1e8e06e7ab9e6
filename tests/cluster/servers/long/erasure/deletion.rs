//! Deleted and leaked stripes leave all datanodes, also one that was dead.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use ozone_tests::ageing::EAGER;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::erasure::SCHEME;
use ozone_tests::site::SHORT_INTERVALS;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, content};

use super::BUCKET;

const TIMEOUT: Duration = Duration::from_secs(120);
/// No datanode is left to take the units of a dead one.
const DATANODES: usize = 5;

/// Stores a key, and returns the file of its first block on each datanode.
fn put_striped(cluster: &Daemons, key: &str) -> Vec<PathBuf> {
    let input = cluster.dir().join("input");
    fs::write(&input, content::bytes(1, 9 << 20)).unwrap();
    // A pause of a datanode stages the key.
    wait_for(TIMEOUT, || {
        cluster.succeed(&["sh", "key", "put", key, input.to_str().unwrap()]);
        let info = cluster.succeed(&["sh", "key", "info", key]);
        let block = BlockLocation::parse_all(&info).remove(0);
        let units = (1..=DATANODES).map(|n| block.file(&cluster.data_dir(n)));
        units.collect::<Option<Vec<_>>>().ok_or(info)
    })
}

fn are_gone(files: &[PathBuf]) -> Result<(), String> {
    let left = files.iter().find(|it| it.exists());
    left.map_or(Ok(()), |file| Err(format!("{file:?} exists")))
}

#[test]
fn stripes_are_deleted_beside_a_dead_datanode_and_leaked_units_are_reclaimed() {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: DATANODES,
        properties: [SHORT_INTERVALS, &EAGER[..]].concat(),
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "-t", "EC", "-r", SCHEME, BUCKET]);
    let keys = ["kept", "first", "second"].map(|name| format!("{BUCKET}/{name}"));
    let units = keys.each_ref().map(|key| put_striped(&cluster, key));

    cluster.kill9(Daemon::Datanode(1));
    wait_for(TIMEOUT, || {
        let listed = cluster.succeed(&["admin", "datanode", "list", "--json"]);
        listed.contains("DEAD").then_some(()).ok_or(listed)
    });
    // The second deletion follows one that cannot complete.
    for (key, files) in keys.iter().zip(&units).skip(1) {
        cluster.succeed(&["sh", "key", "delete", key]);
        wait_for(TIMEOUT, || are_gone(&files[1..]));
    }
    cluster.start_one(Daemon::Datanode(1));
    wait_for(TIMEOUT, || are_gone(&units[1..].concat()));

    let kept = &units[0];
    let leaked = [0, 1, 2].map(|n| kept[n].with_file_name("7.block"));
    for file in &leaked {
        fs::write(file, "stray").unwrap();
    }
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "fsck", "--delete-leaked"]);
        are_gone(&leaked).map_err(|left| format!("{left}: {output:?}"))
    });
    assert!(kept.iter().all(|it| it.exists()));
}
