//! The loss and the return of one of two racks, with the default intervals.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

/// Less than the time after which a datanode is stale.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The racks of the members of each open three-way pipeline, by its id.
type Pipelines = BTreeMap<String, Vec<String>>;

fn json(cluster: &Daemons, args: &[&str]) -> Value {
    serde_json::from_str(&cluster.succeed(args)).unwrap()
}

/// Also waits until each datanode is in a pipeline, after which SCM replaces none.
fn await_pipelines(cluster: &Daemons, condition: impl Fn(&Pipelines) -> bool) -> Pipelines {
    wait_for(TIMEOUT, || {
        let listed = json(
            cluster,
            &["admin", "pipeline", "list", "--json", "--state", "OPEN"],
        );
        let (mut open, mut members) = (Pipelines::new(), BTreeSet::new());
        for pipeline in listed.as_array().unwrap() {
            let nodes = pipeline["nodes"].as_array().unwrap();
            if nodes.len() == 3 {
                members.extend(nodes.iter().map(|it| it["networkName"].to_string()));
                let racks = nodes
                    .iter()
                    .map(|it| it["networkLocation"].as_str().unwrap().to_owned());
                open.insert(pipeline["id"].to_string(), racks.collect());
            }
        }
        let shown = format!("{open:?}");
        (members.len() == 6 && condition(&open))
            .then_some(open)
            .ok_or(shown)
    })
}

#[test]
fn writes_get_three_copies_in_the_surviving_rack_and_the_old_pipelines_serve_after_the_return() {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 6,
        ..DaemonOptions::default()
    });
    for key in [
        "hdds.heartbeat",
        "ozone.scm.heartbeat.thread",
        "ozone.scm.stale.node",
        "ozone.scm.dead.node",
    ] {
        cluster.unset(&format!("{key}.interval"));
    }
    for n in 1..=6 {
        cluster.set_datanode_property(n, "ozone.rack", ["/kept", "/lost"][n % 2]);
    }
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    let is_spread = |open: &Pipelines| {
        open.values()
            .all(|racks| racks.iter().any(|it| *it != racks[0]))
    };
    let before = await_pipelines(&cluster, is_spread);
    let (bucket, content) = (cluster.bucket("vol", "data"), bytes(1, 1 << 20));
    let write_files = |prefix: &str| {
        for n in 0..8 {
            write_durably(&bucket.join(format!("{prefix}{n}")), &content).unwrap();
        }
    };
    let signal_rack = |signal| {
        for n in [1, 3, 5] {
            cluster.signal(Daemon::Datanode(n), signal);
        }
    };
    write_files("before");

    signal_rack(Signal::SIGSTOP);
    // The mount still has blocks in all old pipelines.
    write_files("pooled");
    await_pipelines(&cluster, |open| open.values().any(|it| *it == ["/kept"; 3]));
    let local = cluster.dir().join("local");
    fs::write(&local, &content).unwrap();
    for n in 0..8 {
        let key = format!("vol/data/new{n}");
        cluster.succeed(&["sh", "key", "put", &key, local.to_str().unwrap()]);
        let id =
            json(&cluster, &["sh", "key", "info", &key])["ozoneKeyLocations"][0]["containerID"]
                .to_string();
        wait_for(TIMEOUT, || {
            let info = json(&cluster, &["admin", "container", "info", &id, "--json"]);
            let replicas = info["replicas"].as_array().unwrap().iter();
            let live = replicas.filter(|it| it["datanodeDetails"]["networkLocation"] == "/kept");
            (live.count() == 3).then_some(()).ok_or(info.to_string())
        });
    }

    signal_rack(Signal::SIGCONT);
    await_pipelines(&cluster, |open| {
        is_spread(open) && before.keys().all(|id| open.contains_key(id))
    });
    write_files("after");
    for name in ["before7", "pooled7", "new7", "after7"] {
        let key = format!("vol/data/{name}");
        assert!(cluster.ozone(&["sh", "key", "cat", &key]).stdout == content);
    }
}
