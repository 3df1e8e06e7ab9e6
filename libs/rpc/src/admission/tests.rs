use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use ozone_common::net::TcpNet;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{ContainerCommandResponseProto, ReadBlockResponseProto};
use ozone_proto::namespace::{BatchPart, BatchRequest};
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::ozone_manager_service_server::{
    OzoneManagerService, OzoneManagerServiceServer,
};
use ozone_proto::om::{CallContext, OmRequest, OmResponse, Type};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Request, Response};
use tower::{Layer, Service};

use super::*;
use crate::channel::{Channels, ClientIdentity};
use crate::failover::{Classify, Verdict};
use crate::messages::{Encoded, Incoming, respond};
use crate::server::{Listener, ListenerIdentity, PeerInfo};
use crate::stream::Accepted;

const TEST_MEMORY: usize = 1 << 20;
/// A request of this size takes a twentieth of [`TEST_MEMORY`].
const LARGE: usize = TEST_MEMORY / 40;

/// Replies with as many bytes as the request's version says.
struct Om;

#[ozone_macros::boxed_async]
impl OzoneManagerService for Om {
    async fn submit_request(
        &self,
        request: Request<OmRequest>,
    ) -> Result<Response<OmResponse>, Status> {
        Ok(Response::new(OmResponse {
            message: Some("x".repeat(request.get_ref().version() as usize)),
            ..Default::default()
        }))
    }
}

fn routes() -> Routes {
    Routes::new(OzoneManagerServiceServer::new(Om))
}

fn request(size: usize, reply: usize) -> OmRequest {
    OmRequest {
        client_id: "x".repeat(size),
        version: Some(reply as u32),
        ..Default::default()
    }
}

fn framed(request: &OmRequest) -> Bytes {
    let length = (request.encoded_len() as u32).to_be_bytes();
    Bytes::from([&[0][..], &length[..], &request.encode_to_vec()[..]].concat())
}

fn small_pools(calls: usize) -> Arc<Pools> {
    Arc::new(Pools {
        connections: pool("connections", 8),
        calls: pool("calls", calls),
        memory: pool("memory", TEST_MEMORY),
    })
}

fn connect(pools: &Arc<Pools>, client: &str) -> Arc<Connection> {
    let connection = pools.connect(Some(client.to_owned()), CancellationToken::new());
    connection.unwrap()
}

fn peer(connection: &Arc<Connection>) -> PeerInfo {
    PeerInfo {
        address: "127.0.0.1:1".parse().unwrap(),
        certificates: None,
        probation: None,
        connection: Some(connection.clone()),
    }
}

fn start(connection: &Arc<Connection>, body: Body) -> JoinHandle<http::Response<Body>> {
    let request = http::Request::post("/hadoop.ozone.OzoneManagerService/submitRequest");
    let request = request.extension(peer(connection)).body(body).unwrap();
    let response = AdmissionLayer.layer(routes()).call(request);
    tokio::spawn(async move { response.await.unwrap() })
}

/// Sends frames, and returns the data of the reply.
async fn send(connection: &Arc<Connection>, frames: Vec<Bytes>) -> Result<Bytes, Status> {
    let frames = Vec::from_iter(frames.into_iter().map(Frame::data).map(Ok::<_, Status>));
    let body = Body::new(StreamBody::new(tokio_stream::iter(frames)));
    let response = start(connection, body).await.unwrap();
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status);
    }
    let frame = response.into_body().frame().await.unwrap().unwrap();
    let failure = |it: Frame<Bytes>| Status::from_header_map(it.trailers_ref().unwrap()).unwrap();
    frame.into_data().map_err(failure)
}

async fn call(connection: &Arc<Connection>, request: &OmRequest) -> Result<Bytes, Status> {
    send(connection, vec![framed(request)]).await
}

/// Announces a large request that never arrives, and waits until it is charged or refused.
async fn stall(connection: &Arc<Connection>) -> JoinHandle<http::Response<Body>> {
    let memory = &connection.pools.memory;
    let free = memory.free();
    let first = Frame::data(framed(&request(LARGE, 0)).slice(..8));
    let frames = tokio_stream::once(Ok::<_, Status>(first)).chain(tokio_stream::pending());
    let call = start(connection, Body::new(StreamBody::new(frames)));
    while memory.free() == free && !call.is_finished() {
        tokio::task::yield_now().await;
    }
    call
}

#[tokio::test]
async fn unfinished_requests_block_only_the_large_calls_of_their_client() {
    let pools = small_pools(CALLS);
    let (bob, ann) = (connect(&pools, "bob"), connect(&pools, "ann"));
    let mut stalled = Vec::new();
    for _ in 0..20 {
        stalled.push(stall(&bob).await);
    }
    let refusal = call(&bob, &request(LARGE, 0)).await.unwrap_err();
    assert!(is_busy(&refusal), "{refusal}");
    assert_eq!(refusal.verdict(), Verdict::Retry);
    call(&bob, &request(100, 100)).await.unwrap();
    for verb in [Type::KeepAlive, Type::RenewLeases] {
        let heartbeat = OmRequest {
            cmd_type: verb.into(),
            ..request(LARGE, 2 * LARGE)
        };
        call(&bob, &heartbeat).await.unwrap();
    }
    call(&ann, &request(LARGE, LARGE)).await.unwrap();
    for call in stalled {
        call.abort();
        let _ = call.await;
    }
    assert_eq!(pools.memory.free(), TEST_MEMORY);
}

#[tokio::test]
async fn unread_replies_count_until_they_are_taken() {
    let pools = small_pools(8);
    let (bob, ann) = (connect(&pools, "bob"), connect(&pools, "ann"));
    let half = request(0, TEST_MEMORY / 2);
    let mut unread = vec![call(&bob, &half).await.unwrap()];
    let lost = call(&bob, &half).await.unwrap_err();
    assert!(lost.verdict() == Verdict::Retry && !is_busy(&lost));
    for _ in 0..6 {
        unread.push(call(&bob, &request(0, 0)).await.unwrap());
    }
    assert!(is_busy(&call(&bob, &request(0, 0)).await.unwrap_err()));
    call(&ann, &request(0, 0)).await.unwrap();
    drop(unread);
    call(&bob, &half).await.unwrap();
}

#[tokio::test]
async fn a_request_is_charged_its_decoded_size_however_it_is_split() {
    let pools = small_pools(CALLS);
    let bob = connect(&pools, "bob");
    let _held = pools.memory.try_acquire("bob", TEST_MEMORY);
    let mut listing = request(0, 0);
    listing.context = Some(CallContext {
        groups: vec![String::new(); 1000],
        ..Default::default()
    });
    for cut in [0, 3, 5, 100] {
        let split = |whole: Bytes| vec![whole.slice(..cut), whole.slice(cut..)];
        let plain = framed(&request(listing.encoded_len(), 0));
        send(&bob, split(plain)).await.unwrap();
        let refusal = send(&bob, split(framed(&listing))).await.unwrap_err();
        assert!(is_busy(&refusal), "{refusal}");
    }
    let two = vec![framed(&request(0, 0)), framed(&listing)];
    let refusal = send(&bob, two).await.unwrap_err();
    assert!(refusal.message().contains("send one message"), "{refusal}");
}

#[tokio::test]
async fn only_a_connection_with_a_stalled_transfer_is_closed() {
    let pools = small_pools(CALLS);
    let [sender, reader, idle] = ["bob", "eve", "ann"].map(|it| connect(&pools, it));
    let _unsent = stall(&sender).await;
    let _unread = call(&reader, &request(0, 0)).await.unwrap();
    call(&idle, &request(LARGE, LARGE)).await.unwrap();
    for (connection, is_stalled) in [(sender, true), (reader, true), (idle, false)] {
        let mut watched = Watched::default();
        connection.end_period(&mut watched);
        assert!(!connection.abort.is_cancelled());
        connection.end_period(&mut watched);
        assert_eq!(connection.abort.is_cancelled(), is_stalled);
    }
}

#[tokio::test]
async fn a_transfer_has_time_for_the_largest_message_on_a_slow_link_but_none_for_a_trickle() {
    let slow_link = (32 << 10) * PERIOD.as_secs() as usize;
    assert!(MAX_PERIODS * slow_link > crate::MAX_MESSAGE);
    for (first, later, periods) in [
        (slow_link, slow_link, MAX_PERIODS),
        (10 * slow_link, 1000, 2),
        (1000, 1000, 1),
    ] {
        let bob = connect(&small_pools(CALLS), "bob");
        let _unsent = stall(&bob).await;
        let mut watched = Watched::default();
        bob.end_period(&mut watched);
        for period in 0..periods {
            assert!(!bob.abort.is_cancelled());
            bob.record_progress(if period == 0 { first } else { later });
            bob.end_period(&mut watched);
        }
        assert!(bob.abort.is_cancelled());
    }
}

#[tokio::test]
async fn bytes_in_both_directions_are_progress() {
    let bob = connect(&small_pools(CALLS), "bob");
    let (near, mut far) = duplex(64);
    let mut near = Accepted::new(Box::new(near), peer(&bob), bob.abort.clone());
    far.write_u64(1).await.unwrap();
    near.read_u64().await.unwrap();
    near.write_u32(1).await.unwrap();
    let written = near.write_vectored(&[io::IoSlice::new(&[1])]).await;
    assert_eq!(written.unwrap(), 1);
    assert_eq!(bob.progress.load(Ordering::Relaxed), 8 + 4 + 1);
}

#[tokio::test]
async fn a_large_reply_to_a_read_counts_only_for_its_user() {
    let (pools, replies) = (small_pools(CALLS), pool("replies", TEST_MEMORY));
    let gateway = connect(&pools, "gateway");
    let read = |user: &str, bytes| {
        let charge = gateway.begin_call().unwrap();
        charge.resize(LARGE).unwrap();
        charge.set_reader(&replies, user.to_owned());
        charge.hold_reply(bytes).map(|()| charge)
    };
    let unsent = read("bob", replies.share()).unwrap();
    assert_eq!(pools.memory.free(), TEST_MEMORY);
    assert!(is_busy(&read("bob", LARGE).unwrap_err()));
    read("bob", SMALL_CALL).unwrap();
    read("ann", LARGE).unwrap();
    drop(unsent);
    assert_eq!(replies.free(), TEST_MEMORY);
}

#[tokio::test]
async fn a_client_cannot_take_all_connections() {
    let pools = Pools::new();
    let mut open = Vec::from_iter((0..CONNECTIONS_OF_CLIENT).map(|_| connect(&pools, "bob")));
    let refused = pools.connect(Some("bob".to_owned()), CancellationToken::new());
    refused.unwrap_err();
    connect(&pools, "ann");
    open.pop();
    connect(&pools, "bob");
}

#[tokio::test]
async fn a_listener_serves_a_large_request_and_refuses_one_of_empty_items() {
    let address = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(&TcpNet, address, ListenerIdentity::Plaintext).await;
    let server = listener.unwrap().serve(routes());
    let channels = Channels::new(TcpNet::shared(), ClientIdentity::Plaintext);
    let channel = channels.get(&server.address().to_string()).unwrap();
    let mut om = OzoneManagerServiceClient::new(channel);
    let reply = om.submit_request(request(1 << 20, 1 << 20)).await.unwrap();
    assert_eq!(reply.get_ref().message().len(), 1 << 20);
    let batch = BatchRequest {
        parts: vec![BatchPart::default(); (16 << 20) / size_of::<BatchPart>()],
        ..Default::default()
    };
    let mut empty_items = request(0, 0);
    empty_items.body = Some(ozone_proto::om::om_request::Body::Batch(batch));
    let refusal = om.submit_request(empty_items).await.unwrap_err();
    assert_eq!(refusal.code(), Code::OutOfRange, "{refusal}");
}

fn host(number: u8) -> std::net::SocketAddr {
    ([127, 0, 0, number], 1).into()
}

fn is_closed_as_stalled(connection: &Connection) -> bool {
    let mut watched = Watched::default();
    connection.end_period(&mut watched);
    connection.end_period(&mut watched);
    connection.abort.is_cancelled()
}

/// Returns a stream's requests, which stay open after `wire`.
fn arriving(stream: &Arc<AdmittedStream>, wire: Bytes) -> Incoming {
    let first = tokio_stream::once(Ok::<_, Status>(Frame::data(wire)));
    let body = Body::new(StreamBody::new(first.chain(tokio_stream::pending())));
    Incoming::admitted(body, stream.clone())
}

fn is_pending(future: std::pin::Pin<&mut impl Future>) -> bool {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    future.poll(&mut context).is_pending()
}

#[tokio::test]
async fn an_unfinished_message_blocks_only_the_large_messages_of_its_client() {
    let (pools, memory) = (small_pools(CALLS), StreamMemory::new(TEST_MEMORY, 0));
    let [bob, ann] = ["bob", "ann"].map(|it| memory.admit(&connect(&pools, it), host(1)).unwrap());
    let [whole, small] = [TEST_MEMORY * 9 / 20, 100].map(|it| framed(&request(it, 0)));
    let mut unfinished = arriving(&bob, whole.slice(..8));
    let mut unfinished = Box::pin(unfinished.message());
    assert!(is_pending(unfinished.as_mut()));
    arriving(&bob, small).message().await.unwrap();
    arriving(&bob, whole.clone()).message().await.unwrap_err();
    assert_eq!(bob.status().code(), Code::Unavailable);
    let mut idle = arriving(&ann, whole.clone());
    idle.message().await.unwrap();
    let mut idle = Box::pin(idle.message());
    assert!(is_pending(idle.as_mut()));
    assert!(is_closed_as_stalled(bob.connection()) && !is_closed_as_stalled(ann.connection()));
    drop(unfinished);
    arriving(&bob, whole).message().await.unwrap();
}

#[tokio::test]
async fn a_response_of_a_stream_counts_until_its_last_frame_is_taken() {
    for (bytes, frames) in [(LARGE, 1), (TEST_MEMORY, 2)] {
        let (pools, memory) = (small_pools(CALLS), StreamMemory::new(0, bytes * 9 / 4));
        let [bob, ann] =
            ["bob", "ann"].map(|it| memory.admit(&connect(&pools, it), host(1)).unwrap());
        let response = ContainerCommandResponseProto {
            body: Some(Reply::ReadBlock(ReadBlockResponseProto {
                data: vec![0; bytes].into(),
                ..Default::default()
            })),
            ..Default::default()
        };
        let encode = |to: &AdmittedStream, reserved| Encoded::new(to, response.clone(), reserved);
        let responses = tokio_stream::once(encode(&bob, None).unwrap());
        let (mut body, mut unread) = (respond(bob.clone(), responses).into_body(), None);
        for _ in 0..frames {
            unread = body.frame().await;
        }
        assert!(encode(&bob, None).is_err());
        encode(&bob, pools.memory.try_acquire("bob", bytes)).unwrap();
        encode(&ann, None).unwrap();
        assert!(is_closed_as_stalled(bob.connection()));
        drop(unread);
        encode(&bob, None).unwrap();
    }
}

#[tokio::test]
async fn streams_and_identified_connections_count_for_their_client() {
    let (pools, memory) = (small_pools(8), StreamMemory::new(0, 0));
    let identified = |name: &str| {
        let connection = pools.connect(None, CancellationToken::new()).unwrap();
        connection.identify(&name).ok().map(|()| connection)
    };
    let bob = Vec::from_iter((0..9).filter_map(|_| identified("bob")));
    let streams = Vec::from_iter((0..9).filter_map(|_| memory.admit(&bob[0], host(1)).ok()));
    assert_eq!((bob.len(), streams.len()), (7, 7));
    memory.admit(&identified("ann").unwrap(), host(1)).unwrap();
}

#[tokio::test]
async fn anonymous_messages_leave_room_for_other_addresses_and_take_none_from_known_clients() {
    let (pools, memory) = (small_pools(CALLS), StreamMemory::new(32 << 20, 0));
    let flood = |client: Option<&str>, number| {
        let connection = pools.connect(client.map(str::to_owned), CancellationToken::new());
        let stream = memory.admit(&connection.unwrap(), host(number)).unwrap();
        Vec::from_iter(std::iter::from_fn(|| stream.hold_request(1 << 20).ok()))
    };
    let held = [
        flood(None, 1),
        flood(None, 1),
        flood(None, 2),
        flood(Some("ann"), 1),
    ];
    assert_eq!(held.map(|it| it.len()), [7, 0, 1, 28]);
}
