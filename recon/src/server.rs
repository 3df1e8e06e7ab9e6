//! A running Recon: its loops and its HTTP server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_client::ClientConfig;
use ozone_common::audit::AuditLog;
use ozone_common::config::Config;
use ozone_common::http::{Health, HttpServer, Monitoring, health_check};
use ozone_security::settings::tls_enabled;
use tokio_util::task::AbortOnDropHandle;

use crate::ReconError;
use crate::cluster::Probe;
use crate::mirror::{Mirror, MirrorError};
use crate::recon::Recon;
use crate::web::{self, App, Sessions};

const ADDRESS_KEY: &str = "ozone.recon.http-address";
/// How long a request of the console waits for the OM.
const OM_DEADLINE: Duration = Duration::from_secs(10);
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);
/// An older copy of the namespace makes `/health` fail.
const MAX_HEALTHY_LAG: Duration = Duration::from_secs(30);

/// Dropping it stops Recon.
pub struct ReconServer {
    recon: Arc<Recon>,
    http: HttpServer,
    loops: AbortOnDropHandle<()>,
}

/// Reads the credentials, resolves the address and opens the copy. Blocks.
fn open(
    config: &Config,
) -> Result<
    (
        ClientConfig,
        SocketAddr,
        (Mirror, ozone_proto::monitor::FollowRequest),
    ),
    ReconError,
> {
    let mut client = ClientConfig::from_config(config)?;
    (
        client.om_deadline,
        client.first_deadline,
        client.follower_reads,
    ) = (OM_DEADLINE, OM_DEADLINE, false);
    let address = config.get_address(ADDRESS_KEY)?;
    let address = address
        .resolve()
        .map_err(|error| ReconError::Listen(format!("{ADDRESS_KEY}: {address}: {error}")))?;
    let dir = config.get_dir("ozone.recon.db.dir")?;
    let opened =
        Mirror::open(&dir).and_then(|mirror| Ok::<_, MirrorError>((mirror.position()?, mirror)));
    let (position, mirror) = opened.map_err(|error| ReconError::Database {
        dir,
        reason: error.to_string(),
    })?;
    Ok((client, address, (mirror, position)))
}

fn health(recon: &Recon) -> Health {
    let status = recon.mirror_status();
    let is_current = status.current_at_ms > 0 && recon.lag() < MAX_HEALTHY_LAG;
    let catches_up = status.is_comparing() && status.error.is_none();
    Health {
        healthy: status.is_complete() && (is_current || catches_up),
        details: serde_json::json!({ "complete": status.is_complete(), "comparing": status.is_comparing(), "lagMs": recon.lag().as_millis() as u64 }),
    }
}

impl ReconServer {
    /// Starts Recon. The other servers need not run. With security on, its certificate must be root's, as a gateway's.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Self, ReconError>> {
        Box::pin(async move {
            let (reading, secure) = (config.clone(), tls_enabled(&config)?);
            let opened = ozone_kv::blocking(move || open(&reading)).await;
            let (client, address, mirror) =
                opened.map_err(|error| ReconError::Listen(error.to_string()))??;
            let (probe, net) = (Probe::new(&config, &client)?, client.net.clone());
            let recon = Arc::new(Recon::new(probe, mirror, client).await);
            let app = App {
                recon: recon.clone(),
                secure,
                sessions: Sessions::new(config.get_duration("ozone.recon.session.lifetime")?),
                audit: AuditLog::open(&config, ("recon", "ReconAudit"), address.port()).await?,
                config: config.clone(),
            };
            let watched = recon.clone();
            let health = health_check(move || std::future::ready(health(&watched)));
            let monitoring = Monitoring {
                names: ("Recon", "ReconMetrics"),
                prefix: "recon_",
                config,
                // The router authenticates.
                secure: false,
                health,
            };
            let serving = async {
                HttpServer::start(
                    &*net,
                    (address, secure),
                    web::router(app, monitoring.routes()?),
                )
                .await
            };
            let http = serving
                .await
                .map_err(|error| ReconError::Listen(error.hint(ADDRESS_KEY)))?;
            let loops = AbortOnDropHandle::new(tokio::spawn(recon.clone().run()));
            Ok(Self { recon, http, loops })
        })
    }

    /// Returns the address of the console and the API.
    pub fn address(&self) -> SocketAddr {
        self.http.address()
    }

    /// Should be called while the OM still runs.
    pub async fn shutdown(self) {
        drop(self.loops);
        // A browser may keep a download open.
        let _ = tokio::time::timeout(SHUTDOWN_GRACE, self.http.shutdown()).await;
        self.recon.close(SHUTDOWN_GRACE).await;
    }
}
