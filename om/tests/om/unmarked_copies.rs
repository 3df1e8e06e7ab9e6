//! Copies onto themselves by gateways of release 0.5.0.

use ozone_om::ops::key::unmarked_copies::original;
use ozone_om::state::content::etag;
use ozone_om::state::namespace;
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::InodeKind;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{KeyArgs, MultipartInfoInitiateRequest, Status};

use crate::objects::{args, put_with};
use crate::support::{Om, inline};

#[test]
fn the_commit_of_a_copy_fails_after_a_write_of_a_mount() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let (file, store) = (
        om.create(root, "log", InodeKind::File),
        om.state.store().unwrap(),
    );
    let current = || {
        etag::of(
            &namespace::child(&*store, &root, b"log")
                .unwrap()
                .unwrap()
                .row,
        )
    };
    let marked = |read: String| {
        let mut sent = args("log");
        sent.metadata.push(KeyValue {
            key: etag::KEY.into(),
            value: Some(read),
        });
        sent.copy_of = original(&*store, &sent, "bucket/log")
            .unwrap()
            .map(Box::new);
        sent
    };
    let begin = MultipartInfoInitiateRequest {
        key_args: args("log"),
    };
    let Some(Reply::InitiateMultiPartUploadResponse(upload)) =
        om.call(Body::InitiateMultiPartUploadRequest(begin)).body
    else {
        panic!("no upload");
    };
    let part = KeyArgs {
        multipart_upload_id: Some(upload.multipart_upload_id),
        ..args("log")
    };
    let of_part = || {
        original(&*store, &part, "bucket/log")
            .unwrap()
            .unwrap()
            .etag
    };
    let read = current();
    assert_eq!(of_part(), read);

    om.commit(&file, session, vec![inline(0, b"line")]);
    assert_ne!(of_part(), current());
    assert_eq!(
        put_with(&mut om, marked(read)),
        Status::KeyUnderLeaseSoftLimitPeriod
    );
    assert_eq!(put_with(&mut om, marked(current())), Status::Ok);
    for other in ["bucket/other", "other/log"] {
        assert_eq!(original(&*store, &args("log"), other).unwrap(), None);
    }
}
