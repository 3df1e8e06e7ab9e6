//! The OM's envelope, callers and retry cache.

use std::time::{Duration, Instant};

use ozone_hadoop::om::om_request::Body;
use ozone_hadoop::om::om_response::Body as Reply;
use ozone_hadoop::om::*;
use ozone_proto::om::{self as native, KeyArgs};
use prost::Message;

use super::client::{self, Connection};
use crate::secure::{TIMEOUT, key};

pub(crate) fn encoded(body: Body) -> Vec<u8> {
    OmRequest {
        body: Some(body),
        ..Default::default()
    }
    .encode_to_vec()
}

pub(crate) fn mkdir(key_args: KeyArgs) -> Vec<u8> {
    encoded(Body::CreateDirectory(CreateDirectoryRequest { key_args }))
}

/// Repeats a call at the OMs in turn until one replies without an exception, as the Java client does.
pub(crate) async fn call(oms: &[String], user: &str, id: i32, request: &[u8]) -> OmResponse {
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
