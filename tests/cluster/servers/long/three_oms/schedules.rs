//! Snapshot schedules across a change of the leader.

use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};
use serde_json::Value;

use crate::three_oms::{TIMEOUT, refusal, start};

/// Creates a directory, and returns a snapshot that has it.
fn change(cluster: &Daemons, dir: &str) -> String {
    cluster.succeed(&["fs", "-mkdir", &format!("/vol/data/{dir}")]);
    wait_for(TIMEOUT, || {
        let text = cluster.succeed(&["sh", "snapshot", "list", "vol/data"]);
        let all: Vec<Value> = serde_json::from_str(&text).unwrap();
        let name = all.last().ok_or("no snapshot")?["name"].as_str().unwrap();
        let found = cluster.ozone(&["fs", "-ls", &format!("/vol/data/.snapshot/{name}/{dir}")]);
        found.status.success().then(|| name.to_owned()).ok_or(text)
    })
}

#[test]
fn a_schedule_and_its_holds_continue_at_the_next_leader() {
    let mut cluster = start(&[], 3);
    for line in [
        "sh volume create vol",
        "sh bucket create vol/data",
        "sh snapshot schedule set vol/data --every 1s --keep 1 --hold 1h",
    ] {
        cluster.succeed(&Vec::from_iter(line.split(' ')));
    }
    let first = change(&cluster, "before");
    cluster.kill9(Daemon::OmNode(cluster.om_leader()));
    change(&cluster, "after");
    let stderr = refusal(&cluster, &["sh", "snapshot", "delete", "vol/data", &first]);
    assert!(stderr.contains("is held by 'schedule'"), "{stderr}");
    cluster.succeed(&["fs", "-ls", &format!("/vol/data/.snapshot/{first}/before")]);
}
