//! The long tests of [`crate::copies`].

use ozone_proto::hdds::BlockTokenSecretProto;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_security::token::Token;
use ozone_tests::content::bytes;
use prost::Message;

use crate::secure;
use crate::secure::{UNPRIVILEGED_USER, User};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_copy_of_an_encrypted_range_reveals_no_other_byte_of_its_windows() {
    let cluster = secure::start_with(1, true, "");
    let (path, content) = (secure::path(&cluster, "content"), bytes(1, 70_000));
    std::fs::write(&path, &content).unwrap();
    cluster.succeed(&[
        "sh",
        "bucket",
        "set-encryption-key",
        "-k",
        "ozone-default",
        "vol/tree",
    ]);
    cluster.succeed(&["sh", "key", "put", "vol/tree/private", &path]);
    let root = User::new(&cluster, "root");
    let tree = root.bucket("tree").await;
    let public = root.create(tree, "public", 0o644).await.r#ref;
    let copy = CopyRangeRequest {
        source: root.lookup(tree, "private").await.unwrap().r#ref,
        source_offset: 4000,
        target: public.clone(),
        length: 5000,
        ..Default::default()
    };
    root.succeed(Body::CopyRange(copy)).await;

    let user = User::new(&cluster, UNPRIVILEGED_USER);
    let get = GetExtentsRequest {
        r#ref: public,
        ..Default::default()
    };
    let Reply::GetExtents(map) = user.succeed(Body::GetExtents(get)).await else {
        panic!("no map")
    };
    let token = Token::decode_text(&map.locations[0].token).unwrap();
    let claims = BlockTokenSecretProto::decode(&token.identifier[..]).unwrap();
    assert_eq!(claims.readable, [4096, 8192]);
    let inline = map.extents.iter().map(|it| match &it.source {
        Some(extent::Source::Inline(inline)) => Some(&inline.data[..]),
        _ => None,
    });
    assert!(inline.eq([Some(&content[4000..4080]), None, Some(&content[8160..9000])]));
}
