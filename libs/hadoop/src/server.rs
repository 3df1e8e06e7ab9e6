//! Serves connections: one task reads and writes the frames of each, and one task executes each call.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use ozone_admission::Admission;
use ozone_common::net::BoxStream;
use ozone_macros::boxed_async;
use ozone_rpc::server::Protocol;
use ozone_telemetry::audit::shortened;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::error::RpcError;
use crate::frame;
use crate::handshake::Handshake;
use crate::ipc::rpc_request_header_proto::OperationProto;
use crate::ipc::{RequestHeaderProto, RpcKindProto, RpcRequestHeaderProto};
use crate::limits::{Budget, Budgets, Connections, Limits};
use crate::stream::{self, Reader, Writer};

/// An oversized frame up to this size fails only its own call. A larger one ends the connection.
const MAX_SKIPPED: usize = 128 << 20;
/// How long a failed connection waits for the client to read the error.
const LINGER: Duration = Duration::from_secs(2);

/// The identity of a call.
#[derive(Debug, Clone, Copy)]
pub struct CallId {
    /// A random id that the client has chosen.
    pub client: [u8; 16],
    /// A retry keeps the number. Numbers wrap around at 2^31.
    pub number: u32,
    /// Whether the client may have sent the call before.
    pub is_retry: bool,
}

/// A protocol with one method.
#[boxed_async]
pub trait Service: Send + Sync + 'static {
    /// The full name of the protocol's Java interface.
    const PROTOCOL: &'static str;
    /// The name of the method.
    const METHOD: &'static str;
    /// An authenticated client.
    type Peer: Send + Sync + 'static;

    /// Completes the handshake, up to its [`context`](Handshake::context). An error ends the connection.
    async fn authenticate(&self, handshake: &mut Handshake) -> Result<Self::Peer, RpcError>;

    /// Returns the user against which the peer's calls count. By default, all peers are one user.
    fn user(_peer: &Self::Peer) -> &str {
        ""
    }

    /// Whether the credentials of the handshake have ended. The connection then closes before its next call, so that
    /// the client authenticates with its newest ones.
    async fn has_expired(&self, peer: &Self::Peer) -> bool;

    /// Executes a call, and returns the encoded reply. It runs to its end even if the client disconnects.
    async fn call(
        &self,
        peer: &Self::Peer,
        id: CallId,
        request: Bytes,
    ) -> Result<Vec<u8>, RpcError>;

    /// Encodes the reply to a call that a retry cannot help.
    fn refusal(&self, message: String) -> Vec<u8>;
}

/// Serves a [`Service`] on the connections of a listener.
pub struct Server<S> {
    service: S,
    limits: Limits,
    connections: Connections,
    calls: Admission,
    budgets: Budgets,
}

struct Call {
    id: CallId,
    method: RequestHeaderProto,
    /// The request, or the size of an oversized one.
    request: Result<Bytes, usize>,
}

impl<S: Service> Protocol for Server<S> {
    fn first_byte(&self) -> u8 {
        frame::MAGIC[0]
    }

    fn serve(
        self: Arc<Self>,
        stream: BoxStream,
        address: SocketAddr,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.serve_connection(stream, address, stop))
    }
}

impl<S: Service> Server<S> {
    /// Creates a server, for [`Listener::also_serving`](ozone_rpc::server::Listener::also_serving).
    pub fn new(service: S, limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            service,
            limits,
            connections: Connections::default(),
            calls: Admission::new(
                "hadoop_calls",
                ozone_admission::Limits {
                    capacity: limits.calls,
                    queue: limits.connections,
                    wait: limits.transfer,
                },
            ),
            budgets: Budgets::new(&limits),
        })
    }

    async fn serve_connection(
        self: Arc<Self>,
        stream: BoxStream,
        address: SocketAddr,
        stop: CancellationToken,
    ) {
        let admitted = match self
            .connections
            .admit(address.ip(), &self.limits, &self.budgets)
        {
            Ok(admitted) => admitted,
            Err(error) => {
                let stream = stream::split(stream, self.budgets.packets.clone());
                return fail(stream, address, error).await;
            }
        };
        let budgets = &admitted.budgets;
        let stream = stream::split(stream, budgets.packets.clone());
        let handshake = Handshake::new(stream, address, budgets.handshakes.clone());
        let authenticated = admitted.unless_evicted(Box::pin(self.authenticate(handshake, &stop)));
        let Some((peer, (mut reader, mut writer))) = authenticated.await.flatten() else {
            return;
        };
        // Each call reserves the place of its reply, so a client that does not read cannot start further calls.
        let (replies, queue) = mpsc::channel(self.limits.calls_per_connection);
        let receiving =
            stop.run_until_cancelled(self.start_calls(&mut reader, peer, budgets, replies));
        let ended =
            futures::future::try_join(receiving.map(Ok), self.send_replies(&mut writer, queue))
                .await;
        if let Ok((Some(Err(error)), ())) = ended {
            fail((reader, writer), address, error).await;
        }
    }

    /// Returns `None` after it has ended the connection.
    async fn authenticate(
        &self,
        mut handshake: Handshake,
        stop: &CancellationToken,
    ) -> Option<(Arc<S::Peer>, (Reader, Writer))> {
        let address = handshake.address();
        let authenticated = self.in_time(async {
            handshake.read_preamble().await?;
            self.service.authenticate(&mut handshake).await
        });
        let peer = stop.run_until_cancelled(authenticated).await?;
        match peer {
            Ok(peer) => Some((Arc::new(peer), handshake.into_stream())),
            Err(error) => {
                fail(handshake.into_stream(), address, error).await;
                None
            }
        }
    }

    /// Ends when the client has disconnected or is idle.
    async fn start_calls(
        self: &Arc<Self>,
        reader: &mut Reader,
        peer: Arc<S::Peer>,
        budgets: &Arc<Budgets>,
        replies: mpsc::Sender<Bytes>,
    ) -> Result<(), RpcError> {
        while let Ok(place) = replies.clone().reserve_owned().await {
            if !timeout(self.limits.idle, reader.has_more())
                .await
                .unwrap_or(false)
            {
                break;
            }
            let Some(call) = self
                .in_time(self.receive(reader, &budgets.requests))
                .await?
            else {
                continue;
            };
            if self.service.has_expired(&peer).await {
                return Err(RpcError::retriable(
                    "the credentials of the connection have ended: connect again",
                ));
            }
            let number = call.id.number.cast_signed();
            let running = match self.calls.acquire(S::user(&peer), 1).await {
                Ok(running) => running,
                Err(busy) => {
                    let error = RpcError::retriable(busy.to_string());
                    place.send(frame::reply(number, Err(error)).into());
                    continue;
                }
            };
            let (server, peer, budgets) = (self.clone(), peer.clone(), budgets.clone());
            tokio::spawn(async move {
                let reply = frame::reply(number, server.execute(&peer, call).await);
                place.send(budgets.replies.adopt(reply).unwrap_or_else(|| {
                    let error = RpcError::retriable(
                        "too many large replies wait for their clients: try again",
                    );
                    frame::reply(number, Err(error)).into()
                }));
                drop(running);
            });
        }
        Ok(())
    }

    /// Reads a frame. Returns `None` for a ping.
    async fn receive(
        &self,
        reader: &mut Reader,
        budget: &Budget,
    ) -> Result<Option<Call>, RpcError> {
        let length = reader.length().await?;
        let size = length as usize;
        let is_oversized = size > self.limits.request;
        let mut frame = if is_oversized && size <= MAX_SKIPPED {
            reader.truncated(size).await?
        } else {
            reader.bytes(length, budget).await?
        };
        let header: RpcRequestHeaderProto = frame::take(&mut frame)?;
        if header.call_id == frame::PING {
            return Ok(None);
        }
        Ok(Some(Call {
            id: call_id(&header)?,
            method: frame::take(&mut frame)?,
            request: if is_oversized {
                Err(size)
            } else {
                Ok(frame::take_bytes(&mut frame)?)
            },
        }))
    }

    async fn execute(&self, peer: &S::Peer, call: Call) -> Result<Vec<u8>, RpcError> {
        let (protocol, method) = (
            &call.method.declaring_class_protocol_name,
            &call.method.method_name,
        );
        if protocol != S::PROTOCOL {
            return Err(RpcError::no_such_protocol(format!(
                "unknown protocol {}: this port serves {}",
                shortened(protocol),
                S::PROTOCOL
            )));
        }
        if method != S::METHOD {
            return Err(RpcError::no_such_method(format!(
                "unknown method {}: expected {}",
                shortened(method),
                S::METHOD
            )));
        }
        let problem = match call.request {
            Err(size) => format!(
                "the request has {size} bytes: the limit is {}",
                self.limits.request
            ),
            Ok(request) => match AssertUnwindSafe(self.service.call(peer, call.id, request))
                .catch_unwind()
                .await
            {
                Ok(Ok(reply)) if reply.len() > self.limits.reply => {
                    format!(
                        "the reply has {} bytes: the limit is {}; use smaller pages",
                        reply.len(),
                        self.limits.reply
                    )
                }
                Ok(outcome) => return outcome,
                Err(_) => "the request handler failed: see the server's log".to_owned(),
            },
        };
        Ok(self.service.refusal(problem))
    }

    /// Ends after the reply to the last call.
    async fn send_replies(
        &self,
        writer: &mut Writer,
        mut queue: mpsc::Receiver<Bytes>,
    ) -> Result<(), RpcError> {
        while let Some(reply) = queue.recv().await {
            let is_last = queue.is_empty();
            self.in_time(async {
                writer.write(&reply).await?;
                if is_last {
                    writer.flush().await?;
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn in_time<T>(
        &self,
        transfer: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        let limit = self.limits.transfer;
        let outcome = timeout(limit, transfer).await;
        outcome
            .map_err(|_| RpcError::retriable(format!("the connection has stalled for {limit:?}")))?
    }
}

fn call_id(header: &RpcRequestHeaderProto) -> Result<CallId, RpcError> {
    if header.rpc_kind() != RpcKindProto::RpcProtocolBuffer
        || header.rpc_op() != OperationProto::RpcFinalPacket
    {
        return Err(RpcError::malformed(
            "a call must be one packet of protocol buffers",
        ));
    }
    let (client, number) = (&header.client_id[..], header.call_id);
    Ok(CallId {
        client: client.try_into().map_err(|_| {
            RpcError::malformed(format!(
                "the client id has {} bytes: expected 16",
                client.len()
            ))
        })?,
        number: number.try_into().map_err(|_| {
            RpcError::malformed(format!(
                "the call id {number} is invalid after the handshake"
            ))
        })?,
        is_retry: header.retry_count() != 0,
    })
}

/// Ends a connection with an error.
async fn fail((mut reader, mut writer): (Reader, Writer), peer: SocketAddr, error: RpcError) {
    tracing::info!(%peer, error = ?shortened(&error.message), "Hadoop RPC connection refused");
    let closed = async {
        writer.write(&frame::fatal(error)).await?;
        writer.close().await?;
        reader.drain().await
    };
    // The client may be gone.
    let _ = timeout(LINGER, closed).await;
}
