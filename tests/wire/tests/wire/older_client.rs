//! The OM refuses a client of an older release where it would misread a reply.

use std::time::Duration;

use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{AllocateBlocksRequest, BlockSource, Extent, InlineSource, Secret};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{KeyArgs, ListBucketsRequest, PutKeyRequest, ReadKeyRequest, Status};
use ozone_proto::{ENCRYPTION_CLIENT_VERSION, GDPR_CLIENT_VERSION};
use ozone_tests::wait::wait_for;
use tokio::runtime::Runtime;

use crate::secure::{User, start};

#[test]
fn an_older_client_can_list_a_gdpr_bucket_but_cannot_read_in_it() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    cluster.succeed(&["sh", "volume", "create", "people"]);
    cluster.succeed(&["sh", "bucket", "create", "-g", "people/gdpr"]);
    cluster.succeed(&["sh", "bucket", "create", "people/plain"]);
    let user = User::new(&cluster, "root");
    let send = |body| {
        let mut request = user.request(Some(body));
        request.version = Some(GDPR_CLIENT_VERSION - 1);
        runtime.block_on(user.send(request))
    };
    let read = |bucket: &str, key: &str| {
        let key_args = KeyArgs {
            volume_name: "people".to_owned(),
            bucket_name: bucket.to_owned(),
            key_name: key.to_owned(),
            ..Default::default()
        };
        send(Body::ReadKey(ReadKeyRequest { key_args }))
    };
    for key in ["key", ".snapshot/snap1/key"] {
        let refused = read("gdpr", key);
        assert!(
            refused.message().contains("upgrade the client"),
            "{refused:?}"
        );
    }
    assert_eq!(read("plain", "key").status(), Status::KeyNotFound);
    let list = ListBucketsRequest {
        volume_name: "people".to_owned(),
        ..Default::default()
    };
    assert_eq!(send(Body::ListBucketsRequest(list)).status(), Status::Ok);
}

#[test]
fn an_older_client_gets_no_ciphertext_and_no_block_in_an_encrypted_bucket() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    cluster.succeed(&["sh", "bucket", "create", "-k", "ozone-default", "vol/safe"]);
    let user = User::new(&cluster, "root");
    let send = |body| {
        let mut request = user.request(Some(body));
        request.version = Some(ENCRYPTION_CLIENT_VERSION - 1);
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
    let bucket = map.inode.unwrap().r#ref.unwrap().dir;
    wait_for(Duration::from_secs(120), || {
        let refused = send(Body::AllocateBlocks(AllocateBlocksRequest {
            bucket,
            size: 1 << 20,
            ..Default::default()
        }));
        refused
            .message()
            .contains("upgrade the client")
            .then_some(())
            .ok_or(format!("{refused:?}"))
    });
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

#[test]
fn an_older_gateway_cannot_name_the_null_version_in_a_bucket_with_versioning() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    cluster.succeed(&[
        "sh",
        "bucket",
        "create",
        "--layout",
        "obs",
        "--versioning",
        "vol/kept",
    ]);
    let user = User::new(&cluster, "root");
    for (bucket, names_version, expected) in [
        ("kept", true, Status::NotSupportedOperation),
        ("kept", false, Status::KeyNotFound),
        ("tree", true, Status::KeyNotFound),
    ] {
        let key_args = KeyArgs {
            volume_name: "vol".to_owned(),
            bucket_name: bucket.to_owned(),
            key_name: "key".to_owned(),
            ..Default::default()
        };
        let mut request = user.request(Some(Body::ReadKey(ReadKeyRequest { key_args })));
        request.version = Some(ENCRYPTION_CLIENT_VERSION - 1);
        request.context.as_mut().unwrap().s3_versioned = Some(names_version);
        assert_eq!(runtime.block_on(user.send(request)).status(), expected);
    }
}
