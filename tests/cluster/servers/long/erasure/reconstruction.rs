//! Datanodes rebuild lost and damaged units, byte for byte.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_tests::blocks::BlockLocation;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons, content, corrupt};

use super::{BUCKET, start};

const TIMEOUT: Duration = Duration::from_secs(120);
const CELL: usize = 1 << 20;

/// Returns the content of the block's file on each of `datanodes` that has one.
fn units(
    cluster: &Daemons,
    datanodes: &[usize],
    block: &BlockLocation,
) -> BTreeMap<usize, Vec<u8>> {
    let read = |n: &usize| Some((*n, std::fs::read(block.file(&cluster.data_dir(*n))?).ok()?));
    datanodes.iter().filter_map(read).collect()
}

#[test]
fn scrubbed_and_lost_units_are_rebuilt_although_a_target_is_killed() {
    let mut cluster = start(&[
        ("hdds.heartbeat.interval", "500ms"),
        ("ozone.scm.stale.node.interval", "3s"),
        ("ozone.scm.dead.node.interval", "10s"),
        ("hdds.container.scrub.data.scan.interval", "1s"),
        ("hdds.datanode.replication.bytes.per.second", "4MB"),
    ]);
    let (key, input) = (format!("{BUCKET}/key"), cluster.dir().join("input"));
    let data = content::bytes(1, 9 * CELL);
    std::fs::write(&input, &data).unwrap();
    let mut alive = Vec::from_iter(cluster.datanode_numbers());
    // A pause of a datanode splits or stages the key.
    let (block, written) = wait_for(TIMEOUT, || {
        cluster.succeed(&["sh", "key", "put", &key, input.to_str().unwrap()]);
        let block =
            BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", &key])).remove(0);
        let written = units(&cluster, &alive, &block);
        let is_striped = block.length == data.len() as u64 && written.len() == 5;
        is_striped
            .then_some((block, written))
            .ok_or_else(|| "the key is not one striped block".to_owned())
    });
    let await_rebuilt = |cluster: &Daemons, alive: &[usize]| {
        wait_for(TIMEOUT, || {
            let now = units(cluster, alive, &block);
            let good = written
                .values()
                .filter(|unit| now.values().any(|it| it == *unit))
                .count();
            (good == 5 && now.len() == 5)
                .then(|| Vec::from_iter(now.into_keys()))
                .ok_or(format!("{good} good units"))
        })
    };

    // More units than the parity covers, in different stripes.
    for (stripe, n) in written.keys().take(3).enumerate() {
        corrupt::flip(
            &block.file(&cluster.data_dir(*n)).unwrap(),
            (stripe * CELL) as u64,
        );
    }
    let holders = await_rebuilt(&cluster, &alive);

    for n in &holders[3..] {
        cluster.retire_datanode(*n);
        alive.retain(|it| it != n);
    }
    let target = wait_for(TIMEOUT, || {
        let mut now = units(&cluster, &alive, &block).into_iter();
        let begun =
            now.find(|(n, unit)| !holders.contains(n) && unit.iter().take(64).any(|it| *it != 0));
        begun
            .map(|(n, _)| Daemon::Datanode(n))
            .ok_or_else(|| "no reconstruction has begun".to_owned())
    });
    cluster.kill9(target);
    cluster.start_one(target);
    await_rebuilt(&cluster, &alive);
    assert!(std::fs::read(cluster.mountpoint().join(&key)).unwrap() == data);
}
