//! The HTTP/1.1 listener of a gateway. It limits the number of connections, and shuts down without losing a response.

use std::error::Error;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::memory::Memory;
use super::request_body::ResponsePending;
use super::slots::{Slot, Slots};
use super::stalled::StallGuard;
use super::turns::{Ticket, Turns};
use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_common::supervisor;
use ozone_config::{Config, ConfigError, check_listener, listener_hint};

/// Time allowed for a request's headers, including idle time between requests.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept, for example at the file descriptor limit.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long transfers may continue after shutdown starts.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// How much longer shutdown waits for the response to a fully received request.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a gateway could not start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(String);

impl StartError {
    /// Keeps the message of `error`.
    pub fn new(error: impl Display) -> Self {
        Self(error.to_string())
    }
}

impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> Self {
        Self::new(error)
    }
}

/// Closes a connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("the outcome of a change is unknown")]
pub struct NoResponse;

/// A request extension for responses that have no end of their own.
#[derive(Debug, Clone, Default)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    /// Waits until the gateway begins to shut down.
    pub async fn begun(&self) {
        self.0.cancelled().await;
    }
}

/// A bound address that is not served yet.
pub struct Listener {
    socket: Box<dyn NetListener>,
    address: SocketAddr,
    turns: Arc<Turns>,
}

/// A running gateway.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    connections: Connections,
    accepting: JoinHandle<()>,
}

#[derive(Debug, Clone, Default)]
struct Connections {
    stop: CancellationToken,
    abort: CancellationToken,
    tasks: TaskTracker,
}

impl Listener {
    /// Binds the address in `key`, which must be loopback while security is off. Errors name the `protocol`.
    pub async fn bind(
        config: &Config,
        net: &dyn Net,
        key: &str,
        protocol: &str,
    ) -> Result<Self, StartError> {
        let wanted = config.get_address(key)?;
        let resolving = wanted.clone();
        let resolved = tokio::task::spawn_blocking(move || resolving.resolve()).await;
        let address = resolved.map_err(StartError::new)?;
        let address = address.map_err(|e| StartError(format!("{key}: {wanted}: {e}")))?;
        let secure = config.get_bool("ozone.security.enabled")?;
        check_listener(address, secure).map_err(|e| StartError(format!("{key}: {e}")))?;
        let fail = |e: std::io::Error| {
            let hint = listener_hint(key, &e);
            StartError(format!(
                "cannot listen on {address} for {protocol}: {e}: {hint}"
            ))
        };
        let socket = net.bind(address).await.map_err(fail)?;
        Ok(Self {
            address: socket.local_addr().map_err(fail)?,
            socket,
            turns: Turns::new(tokio::runtime::Handle::current().metrics().num_workers()),
        })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Passes each request to `handle`, with the client's address. A client that stops reading is disconnected when
    /// its user's part of `memory` is exhausted. `handle` must [admit](Ticket::admit) each request that it authenticates.
    pub fn serve<H, F, B>(self, memory: Memory, handle: H) -> Server
    where
        H: Fn(Request<Incoming>, IpAddr, ResponsePending) -> F + Clone + Send + 'static,
        F: Future<Output = Result<Response<B>, NoResponse>> + Send + 'static,
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let (address, connections) = (self.address, Connections::default());
        let shared = connections.clone();
        let accepting = supervisor::spawn("gateway-listener", async move {
            let slots = Slots::default();
            while let Some((stream, ip)) = shared.stop.run_until_cancelled(self.accept()).await {
                let slot = slots.open(ip);
                let evicted = slot.evicted.clone();
                let stream = StallGuard::new(stream, memory.clone(), slot.clone());
                let serving =
                    shared
                        .clone()
                        .serve(stream, slot, self.turns.clone(), handle.clone());
                let serving = Box::pin(serving);
                shared.tasks.spawn(async move {
                    evicted.run_until_cancelled(serving).await;
                });
            }
        });
        Server {
            address,
            connections,
            accepting,
        }
    }

    async fn accept(&self) -> (BoxStream, IpAddr) {
        loop {
            match self.socket.accept().await {
                Ok((stream, peer)) => return (stream, peer.ip()),
                Err(error) => {
                    tracing::warn!(%error, address = %self.address, "the gateway cannot accept a connection")
                }
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

impl Connections {
    async fn serve<H, F, B>(
        self,
        stream: StallGuard<BoxStream>,
        slot: Arc<Slot>,
        turns: Arc<Turns>,
        handle: H,
    ) where
        H: Fn(Request<Incoming>, IpAddr, ResponsePending) -> F,
        F: Future<Output = Result<Response<B>, NoResponse>>,
        B: Body<Data = Bytes> + Unpin + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let response_pending = ResponsePending::default();
        let pending = response_pending.clone();
        let shutdown = Shutdown(self.stop.clone());
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(shutdown.clone());
            let ticket = turns.ticket(slot.clone());
            request.extensions_mut().insert(ticket.clone());
            // Boxed, because each future around it would hold a copy.
            respond(
                ticket,
                Box::pin(handle(request, slot.host, pending.clone())),
            )
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        let served = tokio::select! {
            served = &mut connection => served,
            () = self.stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    served = &mut connection => served,
                    () = self.abort.cancelled() => {
                        if !response_pending.get() {
                            return;
                        }
                        let last = tokio::time::timeout(LAST_RESPONSE_TIMEOUT, connection).await;
                        last.unwrap_or(Ok(()))
                    }
                }
            }
        };
        if let Err(error) = served {
            tracing::debug!(%error, "a connection to the gateway has ended");
        }
    }
}

async fn respond<F, B>(ticket: Ticket, handler: F) -> Result<Response<Admitted<B>>, NoResponse>
where
    F: Future<Output = Result<Response<B>, NoResponse>>,
{
    let response = ticket.attend(handler).await?;
    Ok(response.map(|body| Admitted {
        body,
        _ticket: ticket,
    }))
}

/// The body of a response, whose request stays admitted until it ends.
struct Admitted<B> {
    body: B,
    _ticket: Ticket,
}

impl<B: Body<Data = Bytes> + Unpin> Body for Admitted<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Server {
    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting connections and finishes the requests already received. A client that lost the response to a
    /// write would repeat the write.
    pub async fn shutdown(self) {
        let Connections { stop, abort, tasks } = self.connections;
        stop.cancel();
        // The accept loop exits on `stop`.
        let _ = self.accepting.await;
        tasks.close();
        if tokio::time::timeout(SHUTDOWN_GRACE, tasks.wait())
            .await
            .is_err()
        {
            abort.cancel();
            tasks.wait().await;
        }
    }
}
