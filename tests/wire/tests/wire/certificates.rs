//! Servers take the caller's identity from its certificate, never from the request.

use std::sync::Arc;

use ozone_common::clock::SystemClock;
use ozone_common::net::TcpNet;
use ozone_common::rng::OsRng;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, PutKeyRequest, Status};
use ozone_proto::scm::scm_datanode_service_client::ScmDatanodeServiceClient;
use ozone_proto::scm::{HeartbeatRequest, RegisterRequest};
use ozone_security::credentials::Credentials;
use ozone_security::identity::Role;
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_tests::{Daemon, Daemons};

use crate::secure::{self, UNPRIVILEGED_USER, User, byte_at, create_request, key};

async fn owner_and_mode(user: &User, dir: DirRef, name: &str) -> (u32, u32) {
    let row = user.lookup(dir, name).await.unwrap().row.unwrap();
    (row.uid, row.mode)
}

fn put_as_root(name: &str) -> Body {
    let key_args = KeyArgs {
        uid: Some(0),
        mode: Some(0o6755),
        ..key(name)
    };
    Body::PutKey(PutKeyRequest { key_args })
}

async fn new_files_are_the_users_and_unprivileged(user: &User, tree: DirRef) {
    user.create(tree, "created", 0o6755).await;
    user.succeed(put_as_root("put")).await;
    let change = Some(Change::Create(create_request(
        tree,
        "batched",
        InodeKind::File,
        0o6755,
    )));
    let parts = vec![BatchPart {
        change,
        ..Default::default()
    }];
    user.succeed(Body::Batch(BatchRequest {
        parts,
        ..Default::default()
    }))
    .await;
    for name in ["created", "put", "batched"] {
        assert_eq!(
            owner_and_mode(user, tree, name).await,
            (user.caller.uid, 0o755),
            "{name}"
        );
    }
    for kind in [InodeKind::BlockDevice, InodeKind::CharDevice] {
        let device = CreateRequest {
            rdev: 0x801,
            ..create_request(tree, "device", kind, 0o666)
        };
        assert_eq!(
            user.call(Body::Create(device)).await.status(),
            Status::PermissionDenied
        );
    }
    let (mut by_name, mut by_id) = (
        user.request(Some(put_as_root("x"))),
        user.request(Some(put_as_root("x"))),
    );
    by_name.user_info.as_mut().unwrap().user_name = Some("root".to_owned());
    by_id.context.as_mut().unwrap().uid = Some(0);
    for request in [by_name, by_id] {
        assert_eq!(user.send(request).await.status(), Status::PermissionDenied);
    }
}

async fn changed_programs_lose_their_privileges(root: &User, user: &User, tree: DirRef) {
    root.create(tree, "replaced", 0o6755).await;
    assert_eq!(owner_and_mode(root, tree, "replaced").await, (0, 0o6755));
    user.succeed(put_as_root("replaced")).await;
    assert_eq!(
        owner_and_mode(root, tree, "replaced").await,
        (user.caller.uid, 0o755)
    );

    let write = |file: &Inode, extents| {
        Body::Commit(CommitRequest {
            r#ref: file.r#ref.clone(),
            extents,
            ..Default::default()
        })
    };
    let file = root.create(tree, "written", 0o6755).await;
    user.succeed(write(&file, vec![byte_at(0)])).await;
    assert_eq!(owner_and_mode(root, tree, "written").await, (0, 0o755));

    // The incremental truncation of a fragmented file must not leave a modified set-uid file if the request fails.
    let file = root.create(tree, "cut", 0o6755).await;
    root.succeed(write(&file, (0..300).map(|n| byte_at(n << 22)).collect()))
        .await;
    let truncate = SetAttrRequest {
        r#ref: file.r#ref,
        size: Some(0),
        uid: Some(user.caller.uid),
        ..Default::default()
    };
    assert_eq!(
        user.call(Body::SetAttr(truncate)).await.status(),
        Status::PermissionDenied
    );
    let row = root.lookup(tree, "cut").await.unwrap().row.unwrap();
    assert!(row.size > 299 << 22 || row.mode == 0o755, "{row:?}");
}

async fn a_datanode_reports_under_its_own_id_only(cluster: &Daemons, user: &User) {
    let id = |n| {
        let health = cluster.health(Daemon::Datanode(n)).unwrap().1;
        health.get("details").unwrap_or(&health)["uuid"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let credentials = Credentials::load(&cluster.dir().join("datanode-1/metadata/dn"));
    let first = secure::identity(credentials.unwrap().unwrap());
    for (identity, uuid, allowed) in [
        (&first, id(2), false),
        (&user.identity, id(1), false),
        (&first, id(1), true),
    ] {
        let channel =
            secure::channels(identity).get(cluster.property("ozone.scm.datanode.address"));
        let mut scm = ScmDatanodeServiceClient::new(channel.unwrap());
        let heartbeat = HeartbeatRequest {
            datanode_uuid: uuid.clone(),
            ..Default::default()
        };
        let datanode = Some(DatanodeDetailsProto {
            uuid: Some(uuid),
            ..Default::default()
        });
        let registration = RegisterRequest {
            datanode,
            ..Default::default()
        };
        for error in [
            scm.heartbeat(heartbeat).await.err(),
            scm.register(registration).await.err(),
        ] {
            let denied = error
                .as_ref()
                .is_some_and(|error| error.code() == tonic::Code::PermissionDenied);
            assert_eq!(denied, !allowed, "{error:?}");
        }
    }
}

/// Asks for a checkpoint of no group: a caller that may fetch one gets another error than a refusal.
async fn only_members_fetch_checkpoints(cluster: &Daemons, user: &User) {
    let identity = |dir: &str| {
        secure::identity(
            Credentials::load(&cluster.dir().join(dir))
                .unwrap()
                .unwrap(),
        )
    };
    let (om, datanode) = (identity("metadata/om"), identity("datanode-1/metadata/dn"));
    for (port, identity, allowed) in [
        ("ozone.om.ratis.port", &om, true),
        ("ozone.om.ratis.port", &datanode, false),
        ("ozone.om.ratis.port", &user.identity, false),
        ("ozone.scm.ratis.port", &om, false),
        ("ozone.scm.ratis.port", &user.identity, false),
    ] {
        let channel =
            secure::channels(identity).get(&format!("127.0.0.1:{}", cluster.property(port)));
        let mut grpc = tonic::client::Grpc::new(channel.unwrap());
        grpc.ready().await.unwrap();
        let path = "/ozone.raft.RaftService/FetchCheckpoint".parse().unwrap();
        let codec = tonic_prost::ProstCodec::<(), ()>::default();
        let error = grpc
            .unary(tonic::Request::new(()), path, codec)
            .await
            .unwrap_err();
        assert_ne!(error.code(), tonic::Code::Unimplemented);
        assert_eq!(
            error.code() != tonic::Code::PermissionDenied,
            allowed,
            "{port}: {error}"
        );
    }
}

async fn a_user_gets_no_certificate_on_new_terms(cluster: &Daemons, user: &User) {
    let signer = Signer {
        scm: vec![
            cluster
                .property("ozone.scm.security.service.address")
                .into(),
        ],
        net: TcpNet::shared(),
        clock: Arc::new(SystemClock::new()),
        rng: Arc::new(OsRng),
    };
    let same = CertificateSpec {
        role: Role::Client,
        id: user.caller.user.clone(),
        hosts: vec!["localhost".into()],
        valid: None,
    };
    let refusal = signer.sign(&same, user.identity.clone()).await.unwrap_err();
    assert!(refusal.to_string().contains("may not request"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_certificate_gives_the_rights_of_its_owner_and_no_others() {
    let cluster = secure::start(2);
    let (root, user) = (
        User::new(&cluster, "root"),
        User::new(&cluster, UNPRIVILEGED_USER),
    );
    let tree = root.bucket("tree").await;
    new_files_are_the_users_and_unprivileged(&user, tree).await;
    changed_programs_lose_their_privileges(&root, &user, tree).await;
    a_datanode_reports_under_its_own_id_only(&cluster, &user).await;
    only_members_fetch_checkpoints(&cluster, &user).await;
    a_user_gets_no_certificate_on_new_terms(&cluster, &user).await;
}
