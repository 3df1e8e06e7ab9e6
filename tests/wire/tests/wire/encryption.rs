//! A refused command enters the log too, so it must carry no plain text of an encrypted file.

use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{CommitRequest, Extent, InlineSource};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CommitKeyRequest, KeyArgs, PutKeyRequest, ReadKeyRequest, Status};
use ozone_tests::content::files_containing;
use tokio::runtime::Runtime;

use crate::secure::{User, start};

#[test]
fn data_for_an_expired_upload_or_a_deleted_file_is_not_logged() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    let user = User::new(&cluster, "root");
    let send = |body| runtime.block_on(user.send(user.request(Some(body))));
    let key = |text: &'static str| KeyArgs {
        volume_name: "vol".to_owned(),
        bucket_name: "tree".to_owned(),
        key_name: "short-lived".to_owned(),
        extents: vec![Extent {
            file_offset: 0,
            length: text.len() as u64,
            source: Some(Source::Inline(InlineSource {
                data: text.into(),
                ..Default::default()
            })),
        }],
        ..Default::default()
    };
    let (public, private) = ("public data", "personal data");
    assert!(
        send(Body::PutKey(PutKeyRequest {
            key_args: key(public)
        }))
        .success()
    );
    let Some(Reply::ReadKey(read)) = send(Body::ReadKey(ReadKeyRequest {
        key_args: key(public),
    }))
    .body
    else {
        panic!("no key")
    };
    let mut file = read.map.unwrap().inode.unwrap().r#ref.unwrap();
    file.object_id += 1 << 30;
    let commit = CommitRequest {
        r#ref: Some(file),
        extents: key(private).extents,
        ..Default::default()
    };
    assert_eq!(send(Body::Commit(commit)).status(), Status::Stale);
    let commit = CommitKeyRequest {
        key_args: key(private),
        client_id: 7,
        ..Default::default()
    };
    assert_eq!(
        send(Body::CommitKeyRequest(commit)).status(),
        Status::KeyNotFound
    );
    assert!(!files_containing(cluster.dir(), public).is_empty());
    assert_eq!(files_containing(cluster.dir(), private), [""; 0]);
}
