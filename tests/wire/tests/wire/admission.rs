//! The OM tells a user that has used up a part of its memory to try again, with a code that each release retries.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, Instant};

use ozone_proto::om::om_request::Body;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::{ListBucketsRequest, OmRequest, OmResponse, Status};
use ozone_proto::{CLIENT_VERSION, OLDEST_CLIENT_VERSION};
use tonic::codec::{Codec, EncodeBody};
use tonic::codegen::{Body as _, Service, http};
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use crate::secure::{TIMEOUT, UNPRIVILEGED_USER, User, start};

/// More than one user's part of the memory for replies.
const HUGE: usize = 57 << 20;
/// Enough for a reply to need a part of that memory.
const LARGE: usize = 20 << 10;

/// Returns a read whose reply has at least `size` bytes, because it repeats the trace id.
fn read(user: &User, version: u32, size: usize) -> OmRequest {
    let list = ListBucketsRequest {
        volume_name: "vol".to_owned(),
        ..Default::default()
    };
    OmRequest {
        version: Some(version),
        trace_id: Some("x".repeat(size)),
        ..user.request(Some(Body::ListBucketsRequest(list)))
    }
}

async fn is_busy(user: &User, version: u32, size: usize) -> bool {
    let mut om = OzoneManagerServiceClient::new(user.om.clone());
    match om.submit_request(read(user, version, size)).await {
        Ok(reply) => {
            assert_eq!(reply.get_ref().status(), Status::Ok);
            false
        }
        Err(refusal) => {
            assert!(ozone_rpc::server::is_busy(&refusal), "{refusal}");
            assert_eq!(refusal.code(), tonic::Code::Unavailable);
            true
        }
    }
}

/// Takes only the first frame of the reply. Flow control keeps most of the others in the OM.
async fn begin_to_read(mut channel: Channel, request: OmRequest) -> tonic::body::Body {
    let encoder = ProstCodec::<OmRequest, OmResponse>::default().encoder();
    let body = EncodeBody::new_client(encoder, tokio_stream::once(Ok(request)), None, None);
    let request = http::Request::post("/hadoop.ozone.OzoneManagerService/submitRequest")
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(body));
    poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let mut reply = channel.call(request.unwrap()).await.unwrap().into_body();
    let first = poll_fn(|cx| Pin::new(&mut reply).poll_frame(cx)).await;
    assert!(first.unwrap().unwrap().is_data());
    reply
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unread_reply_makes_the_om_busy_only_for_its_user() {
    let cluster = start(0);
    let [bob, ann] = [UNPRIVILEGED_USER, "root"].map(|name| User::new(&cluster, name));
    let first = bob.send(read(&bob, CLIENT_VERSION, LARGE)).await;
    assert_eq!(first.status(), Status::Ok);

    let unread = begin_to_read(bob.om.clone(), read(&bob, CLIENT_VERSION, HUGE)).await;
    for (user, version, size, expected) in [
        (&bob, CLIENT_VERSION, LARGE, true),
        (&bob, OLDEST_CLIENT_VERSION, LARGE, true),
        (&bob, CLIENT_VERSION, 1, false),
        (&ann, CLIENT_VERSION, LARGE, false),
    ] {
        assert_eq!(is_busy(user, version, size).await, expected);
    }

    drop(unread);
    let dropped = Instant::now();
    while is_busy(&bob, CLIENT_VERSION, LARGE).await {
        assert!(dropped.elapsed() < TIMEOUT, "the OM stays busy");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
