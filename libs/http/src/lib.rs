//! The HTTP server of every daemon, and a client for single requests.

mod client;
mod monitoring;
mod public;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::http::StatusCode;
use axum::routing::get;
use axum::serve::IncomingStream;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub use self::client::{FetchError, fetch};
pub use self::monitoring::{Monitoring, json_response, metrics_response, query};
pub use self::public::with_public_address;
use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_common::supervisor;
use ozone_config::{UnsafeListener, check_listener, listener_hint};
use ozone_telemetry::TelemetryError;

/// Delay after a failed accept, for example when file descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A daemon's health report.
#[derive(Debug, Clone)]
pub struct Health {
    pub healthy: bool,
    /// Details for operators, as a JSON object.
    pub details: serde_json::Value,
}

impl Health {
    /// Returns the status and the body of the response to `/health`.
    pub fn response(&self) -> (StatusCode, serde_json::Value) {
        let status = match self.healthy {
            true => StatusCode::OK,
            false => StatusCode::SERVICE_UNAVAILABLE,
        };
        let body = serde_json::json!({ "healthy": self.healthy, "details": self.details });
        (status, body)
    }
}

/// Called for each `/health` request.
pub type HealthCheck =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Health> + Send>> + Send + Sync + 'static>;

/// Wraps an async closure as a [`HealthCheck`].
pub fn health_check<F, R>(check: F) -> HealthCheck
where
    F: Fn() -> R + Send + Sync + 'static,
    R: Future<Output = Health> + Send + 'static,
{
    Arc::new(move || Box::pin(check()))
}

/// Why the HTTP server could not start.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The address is not loopback, and security is off.
    #[error(transparent)]
    Unsafe(#[from] UnsafeListener),
    /// The address is in use or not local.
    #[error("cannot listen on {address} for HTTP: {source}")]
    Bind {
        address: SocketAddr,
        source: io::Error,
    },
    /// The metrics recorder could not be installed.
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
}

/// A running HTTP server. Dropping it stops it.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    gate: CancellationToken,
    task: Option<JoinHandle<()>>,
}

impl HttpError {
    /// Returns the message with a remedy. `key` is the configuration key of the address.
    pub fn hint(&self, key: &str) -> String {
        match self {
            Self::Unsafe(_) => format!("{key}: {self}"),
            Self::Bind { source, .. } => format!("{self}: {}", listener_hint(key, source)),
            Self::Telemetry(_) => self.to_string(),
        }
    }
}

impl HttpServer {
    /// Binds the address and serves `router` until shutdown. Unless `secure` is set, the address must be loopback.
    /// Each request has the address of its peer in the extension `ConnectInfo<Peer>`.
    pub async fn start(
        net: &dyn Net,
        (address, secure): (SocketAddr, bool),
        router: Router,
    ) -> Result<Self, HttpError> {
        check_listener(address, secure)?;
        let bind = |source| HttpError::Bind { address, source };
        let listener = net.bind(address).await.map_err(bind)?;
        let address = listener.local_addr().map_err(bind)?;
        let gate = CancellationToken::new();
        let stop = gate.clone().cancelled_owned();
        let task = supervisor::spawn("http-listener", async move {
            let service = router.into_make_service_with_connect_info::<Peer>();
            let served = axum::serve(AxumListener(listener), service).with_graceful_shutdown(stop);
            if let Err(error) = served.await {
                tracing::error!(%error, "HTTP server stopped");
            }
        });
        Ok(Self {
            address,
            gate,
            task: Some(task),
        })
    }

    /// Like [`start`](Self::start), for a daemon that has only the monitoring routes.
    pub async fn monitor(
        net: &dyn Net,
        address: SocketAddr,
        daemon: Monitoring,
    ) -> Result<Self, HttpError> {
        let (secure, metrics) = (daemon.secure, get(|| metrics_response("")));
        Self::start(
            net,
            (address, secure),
            daemon.routes()?.route("/prom", metrics),
        )
        .await
    }

    /// Returns the bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting requests and waits for in-flight ones.
    pub async fn shutdown(mut self) {
        self.gate.cancel();
        if let Some(task) = self.task.take() {
            // A panic in the task has already been logged.
            let _ = task.await;
        }
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.gate.cancel();
    }
}

/// The address from which a connection has come.
#[derive(Debug, Clone, Copy)]
pub struct Peer(pub IpAddr);

impl Connected<IncomingStream<'_, AxumListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, AxumListener>) -> Self {
        Self(stream.remote_addr().ip().to_canonical())
    }
}

/// Lets axum accept from any [`Net`].
struct AxumListener(Box<dyn NetListener>);

impl axum::serve::Listener for AxumListener {
    type Io = BoxStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (BoxStream, SocketAddr) {
        loop {
            match self.0.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => {
                    tracing::warn!(%error, "HTTP accept failed");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use ozone_common::net::TcpNet;

    async fn get_path(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpNet.connect(&address.to_string()).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn health_follows_the_daemon() {
        let is_healthy = Arc::new(AtomicBool::new(true));
        let seen = is_healthy.clone();
        let check = health_check(move || {
            let healthy = seen.load(Ordering::SeqCst);
            async move {
                Health {
                    healthy,
                    details: serde_json::json!({ "role": "leader" }),
                }
            }
        });
        let daemon = Monitoring {
            names: ("Test", "TestMetrics"),
            prefix: "http_",
            config: Default::default(),
            secure: false,
            health: check,
        };
        let server = HttpServer::monitor(&TcpNet, "127.0.0.1:0".parse().unwrap(), daemon)
            .await
            .unwrap();
        let good = get_path(server.address(), "/health").await;
        assert!(
            good.starts_with("HTTP/1.1 200") && good.contains("leader"),
            "{good}"
        );
        is_healthy.store(false, Ordering::SeqCst);
        let bad = get_path(server.address(), "/health").await;
        assert!(bad.starts_with("HTTP/1.1 503"), "{bad}");
        metrics::counter!("http_test_total").increment(1);
        let prom = get_path(server.address(), "/prom").await;
        assert!(prom.contains("http_test_total 1"), "{prom}");
        let address = server.address();
        server.shutdown().await;
        assert!(TcpNet.connect(&address.to_string()).await.is_err());
    }

    #[tokio::test]
    async fn non_loopback_addresses_require_security() {
        let any = "0.0.0.0:0".parse().unwrap();
        let refused = HttpServer::start(&TcpNet, (any, false), Router::new()).await;
        let text = refused.unwrap_err().hint("ozone.om.http-address");
        for words in [
            "ozone.om.http-address",
            "0.0.0.0:0",
            "ozone.security.enabled",
        ] {
            assert!(text.contains(words), "{text}");
        }
        let secure = HttpServer::start(&TcpNet, (any, true), Router::new()).await;
        secure.unwrap().shutdown().await;
    }

    #[tokio::test]
    async fn a_bind_error_names_the_address() {
        let any = "127.0.0.1:0".parse().unwrap();
        let taken = TcpNet.bind(any).await.unwrap();
        let address = taken.local_addr().unwrap();
        let error = HttpServer::start(&TcpNet, (address, false), Router::new())
            .await
            .unwrap_err();
        assert!(error.to_string().contains(&address.to_string()));
    }
}
