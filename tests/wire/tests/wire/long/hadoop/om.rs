//! The long tests of [`crate::hadoop::om`].

use ozone_hadoop::om::om_request::Body;
use ozone_hadoop::om::*;
use ozone_proto::om::{self as native, Status};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use prost::Message;

use crate::hadoop::om::{call, encoded, mkdir};
use crate::secure::{TIMEOUT, UNPRIVILEGED_USER, key};

#[tokio::test]
async fn calls_run_once_for_the_user_of_their_connection_also_after_a_failover() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    let audit = cluster.dir().join("audit");
    cluster.set("ozone.audit.dir", audit.to_str().unwrap());
    cluster.start_with_oms(3);
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/tree"]);
    cluster.succeed(&["sh", "volume", "addacl", "-a", "world::r", "vol"]);
    cluster.succeed(&["sh", "bucket", "addacl", "-a", "world::rwcdl", "vol/tree"]);
    let mut oms: Vec<_> = (1..=3)
        .map(|n| cluster.om_property("ozone.om.address", n).to_owned())
        .collect();
    let user = UNPRIVILEGED_USER;

    let as_root = |body| {
        let user_info = Some(native::UserInfo {
            user_name: Some("root".to_owned()),
            ..Default::default()
        });
        native::OmRequest {
            user_info,
            body: Some(body),
            ..Default::default()
        }
        .encode_to_vec()
    };
    let snapshot = native::om_request::Body::CreateSnapshotRequest(native::CreateSnapshotRequest {
        volume_name: Some("vol".to_owned()),
        bucket_name: Some("tree".to_owned()),
        snapshot_name: Some("forged".to_owned()),
        ..Default::default()
    });
    let secret = native::om_request::Body::GetS3SecretRequest(Default::default());
    for (request, status) in [
        (as_root(snapshot), Status::PermissionDenied),
        (as_root(secret), Status::NotSupportedOperation),
        (vec![0xff; 9], Status::InvalidRequest),
    ] {
        assert_eq!(
            call(&oms, user, i32::MAX - 2, &request).await.status(),
            status
        );
    }
    wait_for(TIMEOUT, || {
        let logs = audit
            .read_dir()
            .unwrap()
            .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
        let logs: String = logs.collect();
        let is_refusal = |line: &str| {
            ["CREATE_SNAPSHOT", user, "127.0.0.1"]
                .iter()
                .all(|part| line.contains(part))
        };
        logs.lines().any(is_refusal).then_some(()).ok_or(logs)
    });

    let rename = native::RenameKeyRequest {
        key_args: key("a"),
        to_key_name: "b".to_owned(),
        ..Default::default()
    };
    let delete = native::DeleteKeyRequest {
        key_args: key("b"),
        ..Default::default()
    };
    // The call numbers wrap around on the way.
    let calls = [
        (i32::MAX - 1, mkdir(key("a"))),
        (i32::MAX, encoded(Body::RenameKey(rename))),
        (0, encoded(Body::DeleteKey(delete))),
        (1, mkdir(key("b"))),
    ];
    for (id, request) in &calls {
        assert_eq!(call(&oms, user, *id, request).await.status(), Status::Ok);
    }
    let leader = cluster.om_leader();
    cluster.kill9(Daemon::OmNode(leader));
    oms.remove(leader - 1);
    for (id, request) in calls.iter().rev() {
        assert_eq!(
            call(&oms, user, *id, request).await.status(),
            Status::Ok,
            "call {id}"
        );
    }
    call(&oms, "root", 1, &mkdir(key("of-root"))).await;
    for (name, status) in [
        ("a", Status::FileNotFound),
        ("b", Status::Ok),
        ("of-root", Status::Ok),
    ] {
        let request = encoded(Body::GetFileStatus(GetFileStatusRequest {
            key_args: key(name),
        }));
        assert_eq!(
            call(&oms, user, 2, &request).await.status(),
            status,
            "{name}"
        );
    }
}
