//! The long tests of [`crate::api`].

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::{Value, json};

use crate::api::MIB;
use crate::fixture::Api;

#[test]
fn a_missing_container_names_its_files() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    daemons.start_one(Daemon::Recon);
    let (api, bucket) = (Api::of_daemons(&daemons), daemons.bucket("vol", "bucket"));
    write_durably(&bucket.join("precious"), &bytes(1, 2 * MIB)).unwrap();
    assert_eq!(api.get("containers/missing")["totalCount"], 0);
    assert_eq!(
        api.get("containers/mismatch")["containerDiscrepancyInfo"],
        json!([])
    );
    api.until("containers", |reply| {
        let mut all = reply["data"]["containers"].as_array().into_iter().flatten();
        all.any(|it| it["actualReplicaCount"] == 1 && it["expectedReplicaCount"] == 1)
    });
    api.until("findings", |reply| reply["survives"]["datanodes"] == 0);
    daemons.kill9(Daemon::Datanode(1));
    let diagnosis = api.until("findings", |reply| {
        reply["findings"].to_string().contains("containers_missing")
    });
    assert_eq!(diagnosis["state"], "critical");
    let has_keys = |container: &&Value| container["keys"] == 1;
    let find = |reply: &Value| {
        reply["containers"]
            .as_array()
            .unwrap()
            .iter()
            .find(has_keys)
            .cloned()
    };
    let missing = find(&api.until("containers/unhealthy/MISSING", |reply| {
        find(reply).is_some()
    }))
    .unwrap();
    assert_eq!(
        [
            &missing["expectedReplicaCount"],
            &missing["actualReplicaCount"]
        ],
        [1, 0]
    );
    let keys = api.get(&format!("containers/{}/keys", missing["containerID"]));
    assert_eq!(keys["keys"][0]["CompletePath"], "vol/bucket/precious");
    api.until("clusterState", |state| {
        state["missingContainers"].as_u64() > Some(0) && state["healthyDatanodes"] == 0
    });
}
