//! A running Recon: its loops and its HTTP server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use ozone_admission::Admission;
use ozone_client::ClientConfig;
use ozone_common::net::Net;
use ozone_common::supervisor;
use ozone_config::Config;
use ozone_config::public::Endpoint;
use ozone_config::public::has_web_tls;
use ozone_http::{Health, HttpServer, Monitoring, health_check};
use ozone_security::https::web_net;
use ozone_security::origin::Proxies;
use ozone_security::settings::tls_enabled;
use ozone_telemetry::audit::AuditLog;
use tokio_util::task::AbortOnDropHandle;

use crate::ReconError;
use crate::api::UNDELETES;
use crate::cluster::Probe;
use crate::events::EventLog;
use crate::namespace_copy::{CopyError, NamespaceCopy};
use crate::recon::Recon;
use crate::web::{self, App, KeyCache, Sessions, SignOuts};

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

struct Opened {
    client: ClientConfig,
    address: SocketAddr,
    copy: (NamespaceCopy, ozone_proto::monitor::FollowRequest),
    events: EventLog,
    keys: Arc<KeyCache>,
    sign_outs: Arc<SignOuts>,
}

/// Reads the credentials, resolves the address and opens the copy. Blocks.
fn open(config: &Config) -> Result<Opened, ReconError> {
    let mut client = ClientConfig::for_service(config)?;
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
        NamespaceCopy::open(&dir).and_then(|copy| Ok::<_, CopyError>((copy.position()?, copy)));
    let (position, copy) = opened.map_err(|error| ReconError::Database {
        dir: dir.clone(),
        reason: error.to_string(),
    })?;
    Ok(Opened {
        events: EventLog::open(&dir, client.clock.wall_ms()),
        keys: Arc::new(KeyCache::open(&dir)),
        sign_outs: Arc::new(SignOuts::open(&dir)),
        copy: (copy, position),
        client,
        address,
    })
}

fn health(recon: &Recon) -> Health {
    let status = recon.copy_status();
    let is_current = status.current_at_ms > 0 && recon.lag() < MAX_HEALTHY_LAG;
    let catches_up = status.is_comparing() && status.error.is_none();
    Health {
        healthy: status.is_complete() && (is_current || catches_up),
        details: serde_json::json!({ "complete": status.is_complete(), "comparing": status.is_comparing(), "lagMs": recon.lag().as_millis() as u64 }),
    }
}

impl ReconServer {
    /// Starts Recon on `net`. The other servers need not run. With security on, it needs a certificate with the role `recon`.
    pub fn start(
        config: Config,
        net: Arc<dyn Net>,
    ) -> BoxFuture<'static, Result<Self, ReconError>> {
        Box::pin(async move {
            let (reading, secure) = (config.clone(), tls_enabled(&config)?);
            let opened = ozone_kv::blocking(move || open(&reading)).await;
            let Opened {
                client,
                address,
                copy,
                events,
                keys,
                sign_outs,
            } = opened.map_err(|error| ReconError::Listen(error.to_string()))??;
            let probe = Probe::new(&config, &client)?;
            let net = web_net(&config, net).await?;
            let recon = Arc::new(Recon::new(probe, copy, client, events).await);
            let app = App {
                recon: recon.clone(),
                secure,
                has_tls: has_web_tls(&config)?,
                public_url: Endpoint::Console.url(&config)?,
                proxies: Proxies::from_config(&config)?,
                keys: keys.clone(),
                sign_outs: sign_outs.clone(),
                flows: Default::default(),
                shares: Default::default(),
                undeletes: Admission::new("console_undeletes", UNDELETES),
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
            let running = recon.clone();
            let loops = AbortOnDropHandle::new(supervisor::spawn("recon", async move {
                // With security off, the diagnosis needs no sign-in.
                let keys = OptionFuture::from(secure.then(|| keys.follow(&running)));
                tokio::join!(running.clone().run(), keys, sign_outs.deliver(&running));
            }));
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
