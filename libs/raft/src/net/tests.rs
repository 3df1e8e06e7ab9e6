//! The deadlines of appends to a slow member.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use openraft::errors::RPCError;
use openraft::network::RPCOption;
use openraft::raft::AppendEntriesRequest;
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, BoxStream, Service, http};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use uuid::Uuid;

use super::client::PeerClient;
use super::{CommitDelay, Connections, Network, StreamResets};
use crate::config::{MemberInfo, RaftOptions};
use crate::connect::PlainConnect;
use crate::timing::Timing;
use crate::types::{MemberId, Types, Vote};
use crate::wire::{self, AppendReply, AppendRequest, append_reply::Outcome};

const INTERVAL: Duration = Duration::from_millis(50);
const LATE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(60);
const LEADER: MemberId = MemberId(Uuid::from_u128(1));
const FOLLOWER: MemberId = MemberId(Uuid::from_u128(2));

/// Accepts an append, with a delay before the response headers and another before the reply.
#[derive(Clone, Copy)]
struct SlowMember {
    headers: Duration,
    reply: Duration,
}

impl NamedService for SlowMember {
    const NAME: &'static str = wire::raft_service_server::SERVICE_NAME;
}

impl Service<http::Request<Body>> for SlowMember {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<http::Response<Body>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Self { headers, reply } = *self;
        Box::pin(async move {
            sleep(headers).await;
            let mut grpc = Grpc::new(ProstCodec::<AppendReply, AppendRequest>::default());
            Ok(grpc.streaming(ReplyAfter(reply), request).await)
        })
    }
}

/// The index in a reply is the number of earlier requests of its call.
struct ReplyAfter(Duration);

impl StreamingService<AppendRequest> for ReplyAfter {
    type Response = AppendReply;
    type ResponseStream = BoxStream<AppendReply>;
    type Future = std::future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, call: Request<Streaming<AppendRequest>>) -> Self::Future {
        let delay = self.0;
        let replies = call
            .into_inner()
            .zip(stream::iter(0..))
            .then(move |(_, index)| async move {
                sleep(delay).await;
                Ok::<_, Status>(AppendReply {
                    outcome: Outcome::Matched.into(),
                    log_id: Some(wire::LogId { term: 1, index }),
                    ..AppendReply::default()
                })
            });
        std::future::ready(Ok(Response::new(replies.boxed())))
    }
}

/// Starts a [`SlowMember`], and returns it with the network of its leader.
fn start(headers: Duration, reply: Duration) -> (Network, MemberInfo) {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let member = MemberInfo {
        address: incoming.local_addr().unwrap().to_string(),
        ..MemberInfo::default()
    };
    let server = Server::builder().add_service(SlowMember { headers, reply });
    tokio::spawn(server.serve_with_incoming(incoming.with_nodelay(Some(true))));
    let network = Network {
        group: Uuid::nil(),
        me: LEADER,
        connections: Arc::new(Connections::new(Arc::new(PlainConnect))),
        resets: StreamResets::default(),
        commit_delay: CommitDelay::new(Duration::ZERO),
        history: None,
        timing: Arc::new(Timing::new(&RaftOptions::default(), Arc::default())),
    };
    (network, member)
}

fn heartbeat() -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, LEADER),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    }
}

/// Sends a heartbeat, and returns the number of earlier ones in its call.
async fn place_in_call(client: &mut PeerClient) -> Option<u64> {
    let result = client.append_entries(heartbeat(), RPCOption::new(INTERVAL));
    Some(result.await.ok()?.ok()??.index())
}

/// Sends empty appends until one has the `expected` result. A busy host can make a single one miss any deadline.
async fn append_until(mut client: PeerClient, expected: fn(Result<(), RPCError<Types>>) -> bool) {
    let attempts = async {
        loop {
            let result = client
                .append_entries(heartbeat(), RPCOption::new(INTERVAL))
                .await;
            if expected(result.map(|reply| assert!(reply.is_ok()))) {
                return;
            }
        }
    };
    timeout(TIMEOUT, attempts)
        .await
        .expect("the expected result");
}

#[tokio::test]
async fn a_heartbeat_with_a_late_reply_fails() {
    let (mut network, member) = start(Duration::ZERO, LATE);
    let client = network.new_heartbeat_client(FOLLOWER, &member).await;
    append_until(client, |result| {
        result.is_err_and(|error| error.to_string().contains("heartbeat in time"))
    })
    .await;
}

#[tokio::test]
async fn a_heartbeat_succeeds_with_a_round_trip_above_its_interval() {
    let (mut network, member) = start(LATE, Duration::ZERO);
    let client = network.new_heartbeat_client(FOLLOWER, &member).await;
    append_until(client, |result| result.is_ok()).await;
}

#[tokio::test]
async fn a_heartbeat_without_response_headers_times_out() {
    let (mut network, member) = start(TIMEOUT, Duration::ZERO);
    let client = network.new_heartbeat_client(FOLLOWER, &member).await;
    append_until(client, |result| matches!(result, Err(RPCError::Timeout(_)))).await;
}

#[tokio::test]
async fn replication_waits_for_a_late_reply_to_an_empty_append() {
    let (mut network, member) = start(Duration::ZERO, LATE);
    let client = network.new_client(FOLLOWER, &member).await;
    append_until(client, |result| result.is_ok()).await;
}

#[tokio::test]
async fn the_heartbeats_of_an_idle_group_share_one_call() {
    let (mut network, member) = start(Duration::ZERO, Duration::ZERO);
    let mut client = network.new_heartbeat_client(FOLLOWER, &member).await;
    network.timing.set_idle(true);
    let shared = async { while place_in_call(&mut client).await != Some(9) {} };
    timeout(TIMEOUT, shared).await.expect("ten in one call");
    network.timing.set_idle(false);
    assert!(place_in_call(&mut client).await <= Some(0));
}

#[tokio::test]
async fn the_reply_to_an_abandoned_heartbeat_does_not_answer_the_next() {
    let (mut network, member) = start(Duration::ZERO, Duration::ZERO);
    let mut client = network.new_heartbeat_client(FOLLOWER, &member).await;
    network.timing.set_idle(true);
    let opened = async { while place_in_call(&mut client).await.is_none() {} };
    timeout(TIMEOUT, opened).await.expect("an open call");
    assert_eq!(place_in_call(&mut client).now_or_never(), None);
    assert!(place_in_call(&mut client).await <= Some(0));
}
