//! Starts and stops an SCM.

mod assembly;
pub(crate) mod backups;
mod group;
mod leadership;
mod listeners;
mod routes;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_backup::{EpochRequest, Location};
use ozone_common::supervisor;
use ozone_config::Config;
use ozone_http::{Health, HttpServer, Monitoring, health_check};
use ozone_raft::{ChannelConnect, Directories, HostConfig, MemberRole, RaftError, RaftHost};
use ozone_rpc::server::ServerHandle;
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{host_names, tls_enabled};
use ozone_telemetry::audit::AuditLog;
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use self::assembly::{Base, Ca, Storage};
use self::listeners::{BindContext, Listeners, bind, configured};
use crate::authority::transport::{OwnCertificate, transport};
use crate::authority::{Authority, CertificatePolicy};
use crate::config::members::Members;
use crate::config::options::{ScmOptions, blocking, resolve};
use crate::config::settings::Settings;
use crate::config::storage_dirs::{Identity, Layout};
use crate::error::StartError;
use crate::safemode::SafeMode;
use crate::service::login;
use crate::state::machine::Store;

/// How long shutdown waits for calls in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// How long startup waits for a leader.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The bound addresses of an SCM, with port 0 resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// Block service, for OMs.
    pub block: SocketAddr,
    /// Datanode registrations and heartbeats.
    pub datanode: SocketAddr,
    /// Admin service.
    pub client: SocketAddr,
    /// Secret keys and certificates.
    pub security: SocketAddr,
    /// Raft traffic between SCMs.
    pub ratis: SocketAddr,
    /// Metrics and health.
    pub http: SocketAddr,
}

/// A running SCM. Stop it with [`ScmServer::shutdown`]; dropping it is not a clean shutdown.
pub struct ScmServer {
    base: Base,
    host: Arc<RaftHost>,
    addresses: Addresses,
    listeners: Vec<ServerHandle>,
    ratis: ServerHandle,
    http: HttpServer,
    leadership: JoinHandle<()>,
}

/// The state loaded from disk at startup.
struct StartupState {
    settings: Settings,
    members: Members,
    layout: Layout,
    identity: Identity,
    store: Arc<Store>,
    epoch_request: EpochRequest,
    authority: Option<Authority>,
    /// With TLS: the parameters for renewing this SCM's certificate, and its current credentials.
    own: Option<(OwnCertificate, Arc<LiveCredentials>)>,
    ratis: SocketAddr,
}

/// Reads `config` as a start would, and changes nothing. Needs a blocking thread of a runtime.
pub fn check(config: &Config) -> Result<(), StartError> {
    let members = Members::find(config)?;
    configured(config, &members)?;
    Settings::from_config(config)?;
    CertificatePolicy::from_config(config)?;
    group::layout_config(config, &Layout::new(config, &members)?)?;
    Location::check(config, &backups::backed_up_dirs(config)?)?;
    login::check(config)
}

fn open(options: &ScmOptions) -> Result<StartupState, StartError> {
    let config = &options.config;
    let members = Members::find(config)?;
    let layout = Layout::new(config, &members)?;
    let identity = layout.identity(options.disk.as_ref())?;
    layout.check_state(options.disk.as_ref(), &identity)?;
    layout.create_dirs(options.disk.as_ref())?;
    let authority = Authority::load(&layout.authority, CertificatePolicy::from_config(config)?)?;
    let mut listeners = configured(config, &members)?;
    listeners.push(members.ratis().clone());
    let own = OwnCertificate {
        hosts: host_names(&listeners),
        clock: options.clock.clone(),
        rng: options.rng.clone(),
    };
    let own = match tls_enabled(config)? {
        true => {
            let live = own.live(authority.as_ref(), &identity)?;
            Some((own, live))
        }
        false => None,
    };
    Ok(StartupState {
        authority,
        own,
        settings: Settings::from_config(config)?,
        epoch_request: EpochRequest::read(options.disk.clone(), &layout.version)?,
        ratis: resolve("ozone.scm.ratis.port", members.ratis())?,
        store: Arc::new(
            Store::open(&layout.db)?.with_checkpoints(&layout.checkpoints(options.disk.as_ref())?),
        ),
        members,
        layout,
        identity,
    })
}

impl ScmServer {
    /// Starts a formatted SCM and returns once it is listening. [`ScmServer::wait_ready`] waits until it can serve
    /// requests.
    pub fn start(options: ScmOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let mut host = None;
            let started = Self::start_on(options, &mut host).await;
            if let (Err(_), Some(host)) = (&started, host) {
                // Dropping the host would interrupt the Raft group in the middle of its work.
                host.shutdown().await;
            }
            started
        })
    }

    /// Starts the SCM. Stores the Raft host in `created_host`, so that the caller can shut it down after an error.
    async fn start_on(
        options: ScmOptions,
        created_host: &mut Option<Arc<RaftHost>>,
    ) -> Result<Self, StartError> {
        let reading = options.clone();
        let opened = blocking(move || open(&reading)).await?;
        let context = BindContext {
            net: options.net.clone(),
            transport: transport(opened.own.as_ref().map(|(_, live)| live))?,
        };
        let host = RaftHost::new(HostConfig {
            node_id: opened.identity.scm_id,
            connect: ChannelConnect::new(
                options.net.clone(),
                context.transport.client.clone(),
                Role::Scm,
            ),
        })?;
        *created_host = Some(host.clone());
        let name = ("the Raft listener", "ozone.scm.ratis.port");
        let ratis = bind(&context, name, opened.ratis).await?;
        let ratis_address = ratis.address();
        // Serve Raft calls before the group opens and starts an election.
        let guard = Guard::new(&opened.identity.cluster_id, &[Role::Scm]);
        let replication = InterceptedService::new(host.service(), guard);
        let ratis = ratis.serve(Routes::new(replication));
        let group = group::open(&options, &opened, &host, ratis_address).await?;
        let base = Base::new(&options, &opened, group, context.transport.clone())?;
        let ca = Ca::new(&base, opened.authority);
        let storage = Storage::new(&base, opened.epoch_request);
        let (members, layout) = (opened.members, opened.layout);
        let listeners = Listeners::bind(&context, &options.config, &members).await?;
        let logins = login::bind(&*options.net, &options.config, &members).await?;
        let http = start_http(&options, &base, &storage.safemode, &members).await?;
        let addresses = listeners.addresses(ratis_address, http.address());
        let audit = AuditLog::open(
            &options.config,
            ("scm", "SCMAudit"),
            addresses.client.port(),
        )
        .await?;
        // Without TLS, no request has a user.
        let audit = match base.transport.cluster_id.is_empty() {
            true => audit,
            false => audit.map(AuditLog::limiting_anonymous),
        };
        let directories = Directories::new(
            options.disk.clone(),
            vec![layout.db.clone(), layout.ratis.clone()],
            vec![layout.db.with_file_name(""), layout.ratis],
        );
        let routes = routes::routes(&base, &ca, &storage, directories, audit.clone());
        let mut serving = listeners.serve(&routes);
        serving.extend(logins.map(|bound| login::serve(bound, ca.issuer.clone(), audit)));
        let leadership = supervisor::spawn("scm-leadership", storage.leadership(&base).track());
        storage.start_workers(&base);
        if let Some((own, live)) = opened.own {
            ca.start_workers(&base, &options, own, live)?;
        }
        tracing::info!(scm = %base.identity.scm_id, cluster = base.identity.cluster_id, ?addresses, "SCM started");
        Ok(Self {
            base,
            host,
            addresses,
            listeners: serving,
            ratis,
            http,
            leadership,
        })
    }

    /// Returns the SCM id and the cluster id.
    pub fn identity(&self) -> &Identity {
        &self.base.identity
    }

    /// Returns the credentials with which this SCM calls the others.
    pub fn client_identity(&self) -> ozone_rpc::channel::ClientIdentity {
        self.base.transport.client.clone()
    }

    /// Returns the bound addresses.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Waits until this SCM serves as the leader, or follows one as a voter. That needs a quorum of running SCMs.
    pub fn wait_ready(&self) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            let ready = async {
                while !self.base.log.is_ready() {
                    tokio::time::sleep(READY_POLL_INTERVAL).await;
                }
            };
            let waited = tokio::time::timeout(READY_TIMEOUT, ready).await;
            waited.map_err(|_| StartError::NoLeader(READY_TIMEOUT))?;
            // The first pass creates required state, such as the first signing key.
            self.base.work_queue.wait_for_pass().await;
            Ok(())
        })
    }

    /// Waits for a fatal error, such as an unwritable Raft log, and returns it. The caller must then stop the SCM.
    pub async fn fatal_error(&self) -> RaftError {
        self.base.log.group().failed().await
    }

    /// Hands over the leadership, drains calls in flight, stops the workers, and closes the log and the database.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.base.log.group().step_down().await;
            let stopping = self
                .listeners
                .into_iter()
                .map(|listener| listener.shutdown(SHUTDOWN_GRACE));
            futures::future::join_all(stopping).await;
            self.base.workers.shutdown().await;
            self.leadership.abort();
            // The task was aborted, so its result is irrelevant.
            let _ = self.leadership.await;
            self.host.shutdown().await;
            // The other SCMs keep their streams open, and the group is closed.
            self.ratis.shutdown(Duration::ZERO).await;
            self.http.shutdown().await;
        })
    }
}

async fn start_http(
    options: &ScmOptions,
    base: &Base,
    safemode: &Arc<SafeMode>,
    members: &Members,
) -> Result<HttpServer, StartError> {
    const WHAT: &str = "the HTTP server";
    const HTTP_KEY: &str = "ozone.scm.http-address";
    let key = members.key(&options.config, HTTP_KEY);
    let address = options.config.get_address(&key)?;
    let resolved = blocking(move || resolve(HTTP_KEY, &address)).await?;
    let secure = tls_enabled(&options.config)?;
    let (log, nodes, safemode) = (base.log.clone(), base.nodes.clone(), safemode.clone());
    let health = health_check(move || {
        let leadership = log.group().watch_leadership().borrow().clone();
        let health = Health {
            healthy: log.is_ready() && log.group().is_in_quorum() && !log.group().is_damaged(),
            details: serde_json::json!({
                "leader": log.serving_term().is_some(),
                "role": log.role().map(MemberRole::as_str),
                "fault": log.group().fault(),
                "diverged": log.group().is_diverged(),
                "corruption": log.group().corruption(),
                "diskFull": log.group().is_disk_full(),
                "term": leadership.term,
                "safeMode": safemode.is_on(),
                "safeModeReason": safemode.reason().unwrap_or_default(),
                "datanodes": nodes.registered(),
            }),
        };
        async move { health }
    });
    let daemon = Monitoring {
        names: ("StorageContainerManager", "SCMMetrics"),
        prefix: "scm_",
        config: options.config.clone(),
        secure,
        health,
    };
    let started = HttpServer::monitor(options.net.as_ref(), resolved, daemon);
    started.await.map_err(|error| StartError::Bind {
        what: WHAT,
        reason: error.hint(&key),
    })
}
