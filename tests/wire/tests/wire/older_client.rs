//! The OM refuses a client from before release 0.4.0, and serves one of that release unless it is a mount.

use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockSource, Extent, InlineSource, KeepAliveRequest, OpenSessionRequest, RenewLeasesRequest,
    Secret,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{KeyArgs, ListBucketsRequest, PutKeyRequest, ReadKeyRequest, Status};
use ozone_proto::{ENCRYPTION_CLIENT_VERSION, GRANTS_CLIENT_VERSION};
use tokio::runtime::Runtime;

use crate::secure::{User, path, start};

#[test]
fn a_client_below_the_oldest_supported_protocol_is_refused() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    let user = User::new(&cluster, "root");
    let send = |version| {
        let list = ListBucketsRequest {
            volume_name: "vol".to_owned(),
            ..Default::default()
        };
        let mut request = user.request(Some(Body::ListBucketsRequest(list)));
        request.version = Some(version);
        runtime.block_on(user.send(request))
    };
    assert_eq!(send(ENCRYPTION_CLIENT_VERSION).status(), Status::Ok);
    let refused = send(ENCRYPTION_CLIENT_VERSION - 1);
    assert_eq!(refused.status(), Status::NotSupportedOperation);
    assert!(
        refused.message().contains("upgrade the client"),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_older_mount_is_refused_and_an_older_gateway_keeps_its_session() {
    let cluster = start(0);
    let user = User::new(&cluster, "root");
    let send = async |version: u32, body: Body| {
        let mut request = user.request(Some(body));
        request.version = Some(version);
        user.send(request).await
    };
    let open = |without_leases| {
        Body::OpenSession(OpenSessionRequest {
            without_leases,
            ..Default::default()
        })
    };
    let keep_alive = |session| {
        Body::KeepAlive(KeepAliveRequest {
            session,
            ..Default::default()
        })
    };
    // It stands for a session that the mount has opened before the upgrade.
    let session = user.open_session().await;
    let renew = Body::RenewLeases(RenewLeasesRequest {
        session,
        ..Default::default()
    });
    for body in [open(false), renew, keep_alive(session)] {
        let refused = send(GRANTS_CLIENT_VERSION - 1, body.clone()).await;
        assert_eq!(refused.status(), Status::NotSupportedOperation, "{body:?}");
        assert!(refused.message().contains("mount it again"), "{refused:?}");
        assert_eq!(send(GRANTS_CLIENT_VERSION, body).await.status(), Status::Ok);
    }

    let opened = send(ENCRYPTION_CLIENT_VERSION, open(true)).await;
    let Some(Reply::OpenSession(gateway)) = &opened.body else {
        panic!("{opened:?}")
    };
    let kept = send(ENCRYPTION_CLIENT_VERSION, keep_alive(gateway.session)).await;
    assert_eq!(kept.status(), Status::Ok, "{kept:?}");
}

#[test]
fn the_oldest_client_gets_no_ciphertext_and_cannot_wrap_a_secret() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    cluster.succeed(&["sh", "bucket", "create", "-k", "ozone-default", "vol/safe"]);
    let user = User::new(&cluster, "root");
    let send = |body| {
        let mut request = user.request(Some(body));
        request.version = Some(ENCRYPTION_CLIENT_VERSION);
        runtime.block_on(user.send(request))
    };
    let key = |source: Option<Source>| KeyArgs {
        volume_name: "vol".to_owned(),
        bucket_name: "safe".to_owned(),
        key_name: "key".to_owned(),
        extents: Vec::from_iter(source.map(|it| Extent {
            file_offset: 0,
            length: 4,
            source: Some(it),
        })),
        ..Default::default()
    };
    let put = |source| {
        send(Body::PutKey(PutKeyRequest {
            key_args: key(Some(source)),
        }))
    };
    assert!(
        put(Source::Inline(InlineSource {
            data: "text".into(),
            ..Default::default()
        }))
        .success()
    );
    let Some(Reply::ReadKey(read)) = send(Body::ReadKey(ReadKeyRequest {
        key_args: key(None),
    }))
    .body
    else {
        panic!("no key")
    };
    let map = read.map.unwrap();
    assert!(!map.extents[0].is_concealed());
    let secret = Some(Secret {
        wrapped_by: 7,
        ..Default::default()
    });
    let refused = put(Source::Block(BlockSource {
        secret,
        ..Default::default()
    }));
    assert!(
        refused.message().contains("only the OM wraps"),
        "{refused:?}"
    );

    // It neither writes unauthenticated blocks, nor takes windows for AES-CTR.
    let file = path(&cluster, "content");
    std::fs::write(&file, vec![7; 70_000]).unwrap();
    cluster.succeed(&["sh", "key", "put", "vol/safe/key", &file]);
    let block = BlockSource {
        secret: Some(Secret::default()),
        ..Default::default()
    };
    let read = Body::ReadKey(ReadKeyRequest {
        key_args: key(None),
    });
    for refused in [put(Source::Block(block)), send(read)] {
        assert!(
            refused.message().contains("upgrade the client"),
            "{refused:?}"
        );
    }
}
