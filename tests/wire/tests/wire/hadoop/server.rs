//! Framing, limits and shutdown, with a service that echoes its requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::net::TcpNet;
use ozone_hadoop::ipc::rpc_response_header_proto::RpcStatusProto;
use ozone_hadoop::{CallId, Handshake, Limits, RpcError, Server, Service};
use ozone_rpc::server::{Listener, ListenerIdentity, ServerHandle};
use tokio::sync::Semaphore;

use super::client::{self, Connection, METHOD, PREAMBLE, PROTOCOL, frame, header, login, method};
use crate::secure::TIMEOUT;

/// The request `wait` needs a permit of the semaphore.
struct Echo(Arc<Semaphore>);

#[ozone_macros::boxed_async]
impl Service for Echo {
    const PROTOCOL: &'static str = PROTOCOL;
    const METHOD: &'static str = METHOD;
    type Peer = ();

    async fn authenticate(&self, handshake: &mut Handshake) -> Result<(), RpcError> {
        handshake.context().await.map(drop)
    }

    async fn has_expired(&self, _peer: &()) -> bool {
        false
    }

    async fn call(&self, _peer: &(), _id: CallId, request: Bytes) -> Result<Vec<u8>, RpcError> {
        if request == "wait" {
            self.0.acquire().await.unwrap().forget();
        }
        assert!(request != "panic");
        Ok(request.to_vec())
    }

    fn refusal(&self, message: String) -> Vec<u8> {
        message.into_bytes()
    }
}

struct Fixture {
    server: ServerHandle,
    gate: Arc<Semaphore>,
}

impl Fixture {
    async fn start(limits: Limits) -> Self {
        let gate = Arc::new(Semaphore::new(0));
        let listener = Listener::bind(
            &TcpNet,
            "127.0.0.1:0".parse().unwrap(),
            ListenerIdentity::Plaintext,
        );
        let listener = listener
            .await
            .unwrap()
            .also_serving(Server::new(Echo(gate.clone()), limits));
        Self {
            server: listener.serve(Default::default()),
            gate,
        }
    }

    async fn open(&self, bytes: &[u8]) -> Connection {
        Connection::open(&self.server.address().to_string(), bytes).await
    }

    /// Sends calls, numbered from 0, on a new connection.
    async fn send(&self, requests: &[&str]) -> Connection {
        let calls = (0..)
            .zip(requests)
            .flat_map(|(id, request)| client::call(1, id, request.as_bytes()));
        self.open(&after_login(calls.collect())).await
    }

    async fn assert_serves(&self) {
        assert_eq!(next(&mut self.send(&["hello"]).await).await, "0 hello");
    }
}

fn after_login(bytes: Vec<u8>) -> Vec<u8> {
    [login("ann"), bytes].concat()
}

/// Describes the next reply: its call id or `fatal`, then its message or error.
async fn next(connection: &mut Connection) -> String {
    let client::Reply { header, message } = connection.receive().await.expect("a reply");
    match (header.status(), message) {
        (RpcStatusProto::Fatal, _) => format!("fatal {}", header.error_msg()),
        (_, None) => format!("{} {}", header.call_id, header.exception_class_name()),
        (_, Some(message)) => format!("{} {}", header.call_id, String::from_utf8_lossy(&message)),
    }
}

#[tokio::test]
async fn a_malformed_frame_ends_only_its_connection_and_gets_an_error() {
    let fixture = Fixture::start(Limits::default()).await;
    let mut bystander = fixture.send(&["wait"]).await;
    for (bytes, problem) in [
        (b"hrpc\x08\0\0".to_vec(), "version 9"),
        (b"hello, world".to_vec(), "version 9"),
        (b"hrpc\x09\0\x07".to_vec(), "authentication"),
        ([PREAMBLE, &[0, 16, 0, 0]].concat(), "the limit is 131072"),
        (
            [PREAMBLE.to_vec(), client::call(1, 0, b"early")].concat(),
            "expected -3",
        ),
        (after_login(vec![0xff; 4]), "the limit is 8388608"),
        (after_login(vec![0; 4]), "malformed"),
        (after_login(vec![0, 0, 0, 1, 100]), "exceeds its frame"),
        (after_login(frame(&[&[0xff; 20]])), "malformed"),
        (after_login(frame(&[&[]])), "protocol buffers"),
        (after_login(frame(&[&[8, 2]])), "client id"),
        (
            after_login(login("root").split_off(PREAMBLE.len())),
            "call id -3",
        ),
    ] {
        let mut connection = fixture.open(&bytes).await;
        let reply = next(&mut connection).await;
        assert!(
            reply.starts_with("fatal") && reply.contains(problem),
            "{reply}"
        );
        assert!(connection.receive().await.is_none());
    }
    fixture.gate.add_permits(1);
    assert_eq!(next(&mut bystander).await, "0 wait");
}

#[tokio::test]
async fn a_failed_call_leaves_its_connection_usable() {
    let fixture = Fixture::start(Limits {
        request: 100_000,
        reply: 50_000,
        ..Limits::default()
    })
    .await;
    let mut connection = fixture.send(&[]).await;
    let named = |protocol, name| frame(&[&header(1, 7), &method(protocol, name), &[]]);
    for (bytes, outcome) in [
        (named("other", METHOD), "RpcNoSuchProtocolException"),
        (named(PROTOCOL, "other"), "RpcNoSuchMethodException"),
        (client::call(1, 7, &vec![1; 150_001]), "the limit is 100000"),
        (client::call(1, 7, &vec![1; 60_000]), "the limit is 50000"),
        (client::call(1, 7, b"panic"), "handler failed"),
        (client::call(1, 7, b"hello"), "hello"),
    ] {
        let ping = frame(&[&header(1, -4)]);
        connection.send(&[ping, bytes].concat()).await;
        let reply = next(&mut connection).await;
        assert!(
            reply.starts_with("7 ") && reply.contains(outcome),
            "{reply}"
        );
    }
}

#[tokio::test]
async fn calls_overtake_each_other_up_to_the_limit_of_their_connection() {
    let fixture = Fixture::start(Limits {
        calls_per_connection: 2,
        ..Limits::default()
    })
    .await;
    let mut connection = fixture.send(&["wait", "fast", "wait", "held"]).await;
    assert_eq!(next(&mut connection).await, "1 fast");
    fixture.assert_serves().await;
    fixture.gate.add_permits(1);
    assert_eq!(next(&mut connection).await, "0 wait");
    assert_eq!(next(&mut connection).await, "3 held");
}

#[tokio::test]
async fn stalled_clients_delay_no_ordinary_call() {
    let limits = Limits {
        request: 100_000,
        transfer: 2 * TIMEOUT,
        ..Limits::default()
    };
    let fixture = Fixture::start(limits).await;
    let mut stalled = vec![fixture.open(b"").await, fixture.open(b"hr").await];
    for _ in 0..20 {
        stalled.push(
            fixture
                .open(&after_login(100_000_u32.to_be_bytes().to_vec()))
                .await,
        );
    }
    fixture.assert_serves().await;
    drop(stalled);
    // More than the budget in total: each frame must return its share.
    let large = "x".repeat(90_000);
    for _ in 0..20 {
        assert!(
            next(&mut fixture.send(&[large.as_str()]).await)
                .await
                .ends_with(&large)
        );
    }
}

#[tokio::test]
async fn the_stalled_frames_of_one_host_delay_no_large_frame_of_another() {
    let fixture = Fixture::start(Limits {
        request: 100_000,
        transfer: 2 * TIMEOUT,
        ..Limits::default()
    })
    .await;
    let mut stalled = Vec::new();
    for _ in 0..20 {
        let mut connection = Connection::from_another_host(fixture.server.address()).await;
        let bytes = [
            client::call(1, 0, b"hello"),
            100_000_u32.to_be_bytes().to_vec(),
        ];
        connection.send(&after_login(bytes.concat())).await;
        next(&mut connection).await;
        stalled.push(connection);
    }
    let large = "x".repeat(90_000);
    let mut other = fixture.send(&[large.as_str()]).await;
    assert!(next(&mut other).await.ends_with(&large));
}

#[tokio::test]
async fn silent_connections_are_closed() {
    let short = Duration::from_millis(20);
    let fixture = Fixture::start(Limits {
        transfer: short,
        ..Limits::default()
    })
    .await;
    for bytes in [b"hr".to_vec(), after_login(vec![0, 0, 1, 0, 5])] {
        let reply = next(&mut fixture.open(&bytes).await).await;
        assert!(reply.contains("stalled"), "{reply}");
    }
    let fixture = Fixture::start(Limits {
        idle: short,
        ..Limits::default()
    })
    .await;
    let mut waiting = fixture.send(&["wait"]).await;
    assert!(fixture.send(&[]).await.receive().await.is_none());
    fixture.gate.add_permits(1);
    assert_eq!(next(&mut waiting).await, "0 wait");
}

#[tokio::test]
async fn a_connection_beyond_the_limit_is_refused_until_another_ends() {
    let fixture = Fixture::start(Limits {
        connections_per_host: 1,
        ..Limits::default()
    })
    .await;
    let mut first = fixture.send(&["hello"]).await;
    next(&mut first).await;
    let refusal = next(&mut fixture.send(&["hello"]).await).await;
    assert!(
        refusal.starts_with("fatal too many connections"),
        "{refusal}"
    );
    first.finish().await;
    fixture.assert_serves().await;
}

#[tokio::test]
async fn connections_that_do_not_authenticate_evict_only_each_other() {
    let fixture = Fixture::start(Limits {
        connections: 4,
        handshakes: 1,
        transfer: 2 * TIMEOUT,
        ..Limits::default()
    })
    .await;
    let mut member = fixture.send(&["wait", "hello"]).await;
    next(&mut member).await;
    let mut stranger = fixture.open(PREAMBLE).await;
    for _ in 0..10 {
        let mut other = fixture.open(PREAMBLE).await;
        // The server may admit the first two in either order.
        let (reply, survivor) = tokio::select! {
            reply = stranger.receive() => (reply, other),
            reply = other.receive() => (reply, stranger),
        };
        assert!(reply.is_none());
        stranger = survivor;
    }
    fixture.assert_serves().await;
    assert!(stranger.receive().await.is_none());
    fixture.gate.add_permits(1);
    assert_eq!(next(&mut member).await, "0 wait");
}

#[tokio::test]
async fn a_shutdown_completes_the_calls_in_flight_and_waits_for_no_idle_client() {
    let fixture = Fixture::start(Limits::default()).await;
    let _silent = [fixture.open(b"").await, fixture.open(b"hr").await];
    let mut idle = fixture.send(&[]).await;
    let mut busy = fixture.send(&["wait", "started"]).await;
    next(&mut busy).await;
    let stopped = tokio::spawn(fixture.server.shutdown(2 * TIMEOUT));
    assert!(idle.receive().await.is_none());
    fixture.gate.add_permits(1);
    assert_eq!(next(&mut busy).await, "0 wait");
    assert!(busy.receive().await.is_none());
    stopped.await.unwrap();
}
