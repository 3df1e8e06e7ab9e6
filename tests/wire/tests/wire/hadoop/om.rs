//! The OM's envelope, callers and retry cache.

use std::time::{Duration, Instant};

use ozone_hadoop::om::om_request::Body;
use ozone_hadoop::om::om_response::Body as Reply;
use ozone_hadoop::om::*;
use ozone_proto::om::{self as native, KeyArgs, Status};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use prost::Message;

use super::client::{self, Connection};
use crate::secure::{TIMEOUT, UNPRIVILEGED_USER, key};

fn encoded(body: Body) -> Vec<u8> {
    OmRequest {
        body: Some(body),
        ..Default::default()
    }
    .encode_to_vec()
}

fn mkdir(key_args: KeyArgs) -> Vec<u8> {
    encoded(Body::CreateDirectory(CreateDirectoryRequest { key_args }))
}

/// Repeats a call at the OMs in turn until one replies without an exception, as the Java client does.
async fn call(oms: &[String], user: &str, id: i32, request: &[u8]) -> OmResponse {
    let (bytes, start) = (
        [client::login(user), client::call(1, id, request)].concat(),
        Instant::now(),
    );
    loop {
        for om in oms {
            let reply = Connection::open(om, &bytes).await.receive().await.unwrap();
            if let Some(message) = reply.message {
                return OmResponse::decode(message).unwrap();
            }
            assert!(
                reply.header.exception_class_name().contains("Leader") && start.elapsed() < TIMEOUT,
                "{:?}",
                reply.header
            );
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn extensions_cross_the_wire_in_neither_direction() {
    decode_request(&mkdir(key("dir"))).unwrap();
    let acl = native::OzoneAclInfo {
        id: Some(0),
        ..Default::default()
    };
    let claim = native::OmRequest {
        context: Some(Default::default()),
        ..Default::default()
    };
    for request in [
        mkdir(KeyArgs {
            uid: Some(0),
            ..key("dir")
        }),
        mkdir(KeyArgs {
            acls: vec![acl.clone()],
            ..key("dir")
        }),
        claim.encode_to_vec(),
    ] {
        assert!(matches!(
            decode_request(&request),
            Err(InvalidRequest::Extension(_))
        ));
    }
    let response = |acl, inode| {
        let key_info = Some(native::KeyInfo {
            key_name: "k".repeat(300),
            acls: vec![acl],
            inode,
            ..Default::default()
        });
        OmResponse {
            body: Some(Reply::LookupFile(LookupFileResponse { key_info })),
            ..Default::default()
        }
    };
    assert_eq!(
        encode_response(&response(acl, Some(Default::default()))),
        response(Default::default(), None).encode_to_vec()
    );
}

#[test]
fn a_request_of_many_empty_items_is_not_decoded() {
    let request = mkdir(KeyArgs {
        tags: vec![Default::default(); 100_000],
        ..key("dir")
    });
    assert!(matches!(
        decode_request(&request),
        Err(InvalidRequest::TooManyItems)
    ));
}

#[tokio::test]
async fn calls_run_once_for_the_user_of_their_connection_also_after_a_failover() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    let audit = cluster.dir().join("audit");
    cluster.set("ozone.audit.dir", audit.to_str().unwrap());
    cluster.start_with_oms(3);
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/tree"]);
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
