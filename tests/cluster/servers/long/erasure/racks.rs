//! Stripes and replicas in three racks.

use std::fs;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons, blocks};
use serde_json::Value;

use super::{BUCKET, start};

const TIMEOUT: Duration = Duration::from_secs(120);

fn json(cluster: &Daemons, args: &[&str]) -> Value {
    serde_json::from_str(&cluster.succeed(args)).unwrap()
}

#[test]
fn units_leave_a_crowded_rack_whose_loss_then_stops_no_read_or_write() {
    let mut cluster = start(&[]);
    let (content, local) = (bytes(1, 6 << 20), cluster.dir().join("local"));
    fs::write(&local, &content).unwrap();
    let keys = ["before", "after", "without"].map(|name| format!("{BUCKET}/{name}"));
    let put = |cluster: &Daemons, key: &str| {
        cluster.succeed(&["sh", "key", "put", key, local.to_str().unwrap()])
    };
    put(&cluster, &keys[0]);

    // Three holders stay in the default rack.
    let mut nodes: Vec<_> = cluster.datanode_numbers().collect();
    nodes.sort_by_cached_key(|n| blocks::used(&cluster.data_dir(*n)) == 0);
    let (crowded, others) = nodes.split_at(3);
    let disk = cluster.data_dir(others[0]).display().to_string();
    cluster.set_datanode_property(others[0], "hdds.datanode.dir", &format!("{disk},{disk}2"));
    for (n, rack) in others.iter().zip(["/b", "/c", "/b", "/c"]) {
        cluster.kill9(Daemon::Datanode(*n));
        cluster.set_datanode_property(*n, "ozone.rack", rack);
        cluster.start_one(Daemon::Datanode(*n));
    }
    let await_spread = |key: &str| {
        wait_for(TIMEOUT, || {
            let info = json(&cluster, &["sh", "key", "info", key]);
            for block in info["ozoneKeyLocations"].as_array().unwrap() {
                let id = block["containerID"].to_string();
                let container = json(&cluster, &["admin", "container", "info", &id, "--json"]);
                let replicas = container["replicas"].as_array().unwrap().iter();
                let racks: Vec<_> = replicas
                    .map(|it| it["datanodeDetails"]["networkLocation"].as_str().unwrap())
                    .collect();
                if racks.len() < 3
                    || racks
                        .iter()
                        .any(|rack| racks.iter().filter(|it| *it == rack).count() > 2)
                {
                    return Err(format!("container {id} of {key} is in {racks:?}"));
                }
            }
            Ok(())
        })
    };
    // SCM would wait a minute.
    cluster.succeed(&["admin", "pipeline", "close", "--all"]);
    await_spread(&keys[0]);
    put(&cluster, &keys[1]);
    await_spread(&keys[1]);

    // The reads below need a unit that has moved to another disk.
    let port = cluster.datanode_property(others[0], "hdds.container.ipc.port");
    cluster.succeed(&[
        "admin",
        "datanode",
        "drain-disk",
        &format!("127.0.0.1:{port}"),
        &disk,
        "--wait",
    ]);

    for n in crowded {
        cluster.kill9(Daemon::Datanode(*n));
    }
    put(&cluster, &keys[2]);
    for key in &keys {
        let read = cluster.ozone(&["sh", "key", "cat", key]);
        assert!(
            read.stdout == content,
            "{key}: {}",
            String::from_utf8_lossy(&read.stderr)
        );
    }
    for n in crowded {
        cluster.start_one(Daemon::Datanode(*n));
    }
}
