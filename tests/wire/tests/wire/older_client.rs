//! The OM refuses a client from before release 0.6.0, and serves one of that release.

use ozone_proto::OLDEST_CLIENT_VERSION;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockSource, Extent, InlineSource, Secret};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{KeyArgs, ListBucketsRequest, PutKeyRequest, ReadKeyRequest, Status};
use tokio::runtime::Runtime;

use crate::secure::{User, start};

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
    assert_eq!(send(OLDEST_CLIENT_VERSION).status(), Status::Ok);
    let refused = send(OLDEST_CLIENT_VERSION - 1);
    assert_eq!(refused.status(), Status::NotSupportedOperation);
    assert!(
        refused
            .message()
            .contains("upgrade the client to release 0.6.0"),
        "{refused:?}"
    );
}

#[test]
fn the_oldest_client_gets_no_ciphertext_and_cannot_wrap_a_secret() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    cluster.succeed(&["sh", "bucket", "create", "-k", "ozone-default", "vol/safe"]);
    let user = User::new(&cluster, "root");
    let send = |body| {
        let mut request = user.request(Some(body));
        request.version = Some(OLDEST_CLIENT_VERSION);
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
}
