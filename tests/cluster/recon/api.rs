//! The paths and fields of Apache Ozone's Recon.

use std::fs;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::s3::S3;
use serde_json::{Value, json};

use crate::fixture::{Api, json, shared_recon, with_recon};

pub(crate) const MIB: usize = 1 << 20;

#[track_caller]
fn assert_fields(value: &Value, fields: &str) {
    for field in fields.split(' ') {
        assert!(value.get(field).is_some(), "no {field} in {value}");
    }
}

#[test]
fn the_cluster_its_datanodes_and_its_tasks_have_the_fields_of_apache_ozone() {
    let cluster = with_recon(3, &[]);
    let (api, bucket) = (Api::of(&cluster), cluster.bucket("vol", "bucket"));
    write_durably(&bucket.join("file"), &bytes(1, MIB)).unwrap();
    let state = api.until("clusterState", |state| {
        state["keys"] == 1
            && state["healthyDatanodes"] == 3
            && state["storageReport"]["used"].as_u64() >= Some(3 * MIB as u64)
    });
    assert_fields(
        &state,
        "pipelines containers missingContainers openContainers deletedContainers keysPendingDeletion",
    );
    assert_fields(&state, "deletedDirs scmServiceId omServiceId");
    assert_fields(
        &state["storageReport"],
        "capacity used remaining committed reserved",
    );
    assert_eq!(
        [
            &state["totalDatanodes"],
            &state["volumes"],
            &state["buckets"]
        ],
        [3, 1, 1]
    );

    let datanodes = api.get("datanodes");
    assert_eq!(datanodes["totalCount"], 3);
    for node in datanodes["datanodes"].as_array().unwrap() {
        assert_fields(
            node,
            "uuid hostname state lastHeartbeat storageReport containers openContainers leaderCount",
        );
        assert_fields(
            node,
            "version setupTime revision layoutVersion networkLocation",
        );
        assert_fields(
            &node["pipelines"][0],
            "pipelineID replicationType replicationFactor leaderNode",
        );
        assert_eq!(node["opState"], "IN_SERVICE");
        assert!(
            node["setupTime"].as_u64() < node["lastHeartbeat"].as_u64(),
            "{node}"
        );
    }
    let pipelines = api.until("pipelines", |reply| {
        reply["pipelines"][0]["status"] == "OPEN"
    });
    assert_fields(
        &pipelines["pipelines"][0],
        "pipelineId leaderNode datanodes duration replicationType replicationFactor containers",
    );
    let tasks = api.get("task/status");
    let delta = tasks
        .as_array()
        .unwrap()
        .iter()
        .find(|task| task["taskName"] == "OmDeltaRequest")
        .unwrap();
    assert_fields(
        delta,
        "lastUpdatedTimestamp isCurrentTaskRunning lastTaskRunStatus",
    );
    assert!(delta["lastUpdatedSeqNumber"].as_u64() > Some(0));
}

#[test]
fn the_namespace_is_summarized_at_every_level() {
    let cluster = with_recon(1, &[]);
    let (api, bucket) = (Api::of(&cluster), cluster.bucket("vol", "bucket"));
    fs::create_dir_all(bucket.join("dir/sub")).unwrap();
    for (name, size) in [("top", 10), ("dir/one", 1025), ("dir/sub/two", 1025)] {
        write_durably(&bucket.join(name), &bytes(1, size)).unwrap();
    }
    cluster.sh("bucket setquota vol/bucket --space-quota 1GB");
    cluster.sh("bucket create vol/flat --layout OBJECT_STORE");
    cluster.sh(&format!(
        "key put vol/flat/a/b/c {}",
        bucket.join("top").display()
    ));
    api.catch_up();
    let counts = |volumes, buckets, directories, keys| json!({ "numVolume": volumes, "numBucket": buckets, "numDir": directories, "numKey": keys });
    for (path, kind, expected) in [
        ("/", "ROOT", counts(1, 2, 2, 4)),
        ("/vol", "VOLUME", counts(-1, 2, 2, 4)),
        ("/vol/bucket", "BUCKET", counts(-1, -1, 2, 3)),
        ("/vol/bucket/dir", "DIRECTORY", counts(-1, -1, 1, 2)),
        ("/vol/bucket/top", "KEY", counts(-1, -1, -1, 0)),
        ("/vol/flat", "BUCKET", counts(-1, -1, 0, 1)),
    ] {
        let summary = api.get(&format!("namespace/summary?path={path}"));
        assert_eq!([&summary["status"], &summary["type"]], ["OK", kind]);
        assert_eq!(summary["countStats"], expected, "{path}");
        assert_fields(&summary, "path objectInfo");
    }
    assert_eq!(
        api.get("namespace/summary?path=/vol/absent")["status"],
        "PATH_NOT_FOUND"
    );
    let usage = api.get("namespace/usage?path=/vol/bucket&files=true&replica=true");
    assert_eq!(
        [
            &usage["size"],
            &usage["sizeWithReplica"],
            &usage["sizeDirectKey"],
            &usage["subPathCount"]
        ],
        [2060, 2060, 10, 2]
    );
    assert_eq!(
        usage["subPaths"][0],
        json!({ "path": "/vol/bucket/dir", "size": 2050, "sizeWithReplica": 2050, "isKey": false })
    );
    let quota = api.get("namespace/quota?path=/vol/bucket");
    assert_eq!([&quota["allowed"], &quota["used"]], [1 << 30, 2060]);
    let bins = api.get("namespace/dist?path=/vol/bucket/dir");
    assert_eq!([&bins["dist"][0], &bins["dist"][1]], [0, 2]);
    assert_eq!(
        api.get("utilization/fileCount?bucket=bucket&fileSize=2048")[0]["count"],
        2
    );
    assert_eq!(api.get("buckets?volume=vol")["totalCount"], 2);
    assert_eq!(api.get("volumes")["volumes"][0]["volume"], "vol");
}

#[test]
fn open_uploads_and_deleted_keys_are_listed() {
    let cluster = with_recon(1, &["ozone.block.deleting.service.interval=1h"]);
    let (api, s3) = (Api::of(&cluster), S3::of(&cluster, "root"));
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    assert_eq!(
        s3.call_with_query("POST", ("/bucket/parts", &[("uploads", "")]), b"")
            .status,
        200
    );
    api.until("keys/open/mpu/summary", |summary| {
        summary["totalOpenMPUKeys"] == 1
    });

    assert_eq!(s3.call("PUT", "/bucket/gone", &bytes(1, MIB)).status, 200);
    assert_eq!(s3.call("DELETE", "/bucket/gone", b"").status, 204);
    let is_gone = |entry: &Value| entry["omKeyInfoList"][0]["size"] == MIB;
    let deleted = api.until("keys/deletePending", |reply| {
        reply["deletedKeyInfo"]
            .as_array()
            .unwrap()
            .iter()
            .any(is_gone)
    });
    assert_eq!(
        api.get("keys/deletePending/summary")["totalDeletedKeys"],
        deleted["deletedKeyInfo"].as_array().unwrap().len()
    );
    assert_fields(
        &api.get("keys/open"),
        "lastKey replicatedDataSize unreplicatedDataSize status fso nonFSO",
    );
    assert_fields(&api.get("keys/deletePending/dirs"), "deletedDirInfo");
}

#[test]
fn a_closed_container_is_a_mismatch_once_no_file_refers_to_its_blocks() {
    let settings = [
        "ozone.om.freed.block.grace=1h",
        "ozone.block.deleting.service.interval=1s",
    ];
    let cluster = with_recon(1, &settings);
    let (api, s3) = (Api::of(&cluster), S3::of(&cluster, "root"));
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    assert_eq!(s3.call("PUT", "/bucket/key", &bytes(1, MIB)).status, 200);
    api.catch_up();
    let used = |reply: &Value| {
        let mut all = reply["data"]["containers"].as_array().unwrap().iter();
        all.find(|it| it["NumberOfKeys"] == 1).unwrap().clone()
    };
    // The file of the startup probe counts until it is purged.
    let containers = api.until("containers", |reply| {
        let all = reply["data"]["containers"].as_array().into_iter().flatten();
        all.filter_map(|it| it["NumberOfKeys"].as_u64())
            .sum::<u64>()
            == 1
    });
    let id = used(&containers)["ContainerID"].clone();
    let closed = std::process::Command::new(ozone_tests::cluster::binary())
        .arg("--conf")
        .arg(cluster.site_file())
        .args(["admin", "container", "close", &id.to_string()])
        .output()
        .unwrap();
    assert!(closed.status.success(), "{closed:?}");
    api.until("containers", |reply| used(reply)["state"] == "CLOSED");
    let last = |query: &str| api.get(&format!("containers/mismatch?{query}"))["lastKey"].clone();
    assert!(last("missingIn=OM").is_null() && last("missingIn=SCM").is_null());

    assert_eq!(s3.call("DELETE", "/bucket/key", b"").status, 204);
    api.until("containers/mismatch?missingIn=OM", |reply| {
        reply["lastKey"] == id
    });
    assert!(last(&format!("missingIn=OM&prevKey={id}")).is_null());
}

#[test]
fn bad_parameters_are_refused_with_their_names() {
    let cluster = shared_recon();
    let api = Api::of(&cluster);
    api.catch_up();
    for (path, status, word) in [
        ("containers?limit=many", 400, "limit"),
        ("containers/first/keys", 400, "id"),
        ("containers/unhealthy/BROKEN", 400, "MISSING"),
        ("accounting?path=/absent", 404, "/absent"),
        ("absent", 404, "docs/operations/monitoring.md"),
    ] {
        let response = api.send("GET", path, "");
        let message = json(&response)["message"].to_string();
        assert!(
            response.status == status && message.contains(word),
            "{path}: {}",
            response.text
        );
    }
}
