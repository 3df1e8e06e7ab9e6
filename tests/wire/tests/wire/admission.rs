//! The OM tells a user that has used up a part of its memory to try again, in the words of the client's release.

use std::time::{Duration, Instant};

use ozone_proto::om::om_request::Body;
use ozone_proto::om::{ListBucketsRequest, OmRequest, OmResponse, Status};
use ozone_proto::{CLIENT_VERSION, ENCRYPTION_CLIENT_VERSION};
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

async fn status(user: &User, version: u32, size: usize) -> Status {
    user.send(read(user, version, size)).await.status()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unread_reply_makes_the_om_busy_only_for_its_user() {
    let cluster = start(0);
    let [bob, ann] = [UNPRIVILEGED_USER, "root"].map(|name| User::new(&cluster, name));
    assert_eq!(status(&bob, CLIENT_VERSION, LARGE).await, Status::Ok);

    let channel = bob.channels.get(cluster.property("ozone.om.address"));
    let mut grpc = tonic::client::Grpc::new(channel.unwrap());
    grpc.ready().await.unwrap();
    let request = tonic::Request::new(read(&bob, CLIENT_VERSION, HUGE));
    let path = "/hadoop.ozone.OzoneManagerService/submitRequest";
    let codec = ProstCodec::<OmRequest, OmResponse>::default();
    // This kind of call returns with the headers. Flow control keeps most of the reply in the OM.
    let unread = grpc.server_streaming(request, path.parse().unwrap(), codec);
    let unread = unread.await.unwrap();

    for (user, version, size, expected) in [
        (&bob, CLIENT_VERSION, LARGE, Status::Busy),
        (
            &bob,
            ENCRYPTION_CLIENT_VERSION,
            LARGE,
            Status::OmNotInitialized,
        ),
        (&bob, CLIENT_VERSION, 1, Status::Ok),
        (&ann, CLIENT_VERSION, LARGE, Status::Ok),
    ] {
        assert_eq!(status(user, version, size).await, expected);
    }

    drop(unread);
    let dropped = Instant::now();
    while status(&bob, CLIENT_VERSION, LARGE).await != Status::Ok {
        assert!(dropped.elapsed() < TIMEOUT, "the OM stays busy");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
