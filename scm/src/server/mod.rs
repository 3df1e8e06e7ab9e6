//! Starts and stops an SCM.

pub(crate) mod backups;
mod group;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_backup::EpochRequest;
use ozone_common::audit::AuditLog;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::config::{Config, HostPort};
use ozone_common::disk::{Disk, RealDisk};
use ozone_common::http::{Health, HttpServer, Monitoring, health_check};
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::{OsRng, Rng};
use ozone_common::worker::Workers;
use ozone_raft::{ChannelConnect, HostConfig, MemberRole, RaftError, RaftHost};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::ServerHandle;
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{host_names, tls_enabled};
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use crate::authority::{Authorities, Authority, AuthorityUpkeep, CertificatePolicy};
use crate::balancer::Balancer;
use crate::block::{Allocator, LocalIds};
use crate::container::replicas::Replicas;
use crate::coordinator::Coordinator;
use crate::deleted_blocks::{BlockDeletion, Deletions};
use crate::epoch::Epochs;
use crate::error::StartError;
use crate::leadership;
use crate::listeners::{BindContext, Listeners, bind, configured};
use crate::log::Log;
use crate::members::Members;
use crate::node::Nodes;
use crate::node::uptime::Uptime;
use crate::pipeline::reports::PipelineReports;
use crate::replication::{self, Replicator};
use crate::safemode::SafeMode;
use crate::scm::{Scm, WorkQueue};
use crate::service::login;
use crate::settings::Settings;
use crate::state_machine::Store;
use crate::storage_dirs::{Identity, Layout};
use crate::transport::{CertificateRenewal, OwnCertificate, transport};

/// How long shutdown waits for calls in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// A health check that is later than this indicates that SCM was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);
/// How long startup waits for a leader.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The configuration and the injectable interfaces of an SCM.
#[derive(Debug, Clone)]
pub struct ScmOptions {
    pub config: Config,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    /// Disk access for the Raft log and the `VERSION` file.
    pub disk: Arc<dyn Disk>,
    pub net: Arc<dyn Net>,
}

impl ScmOptions {
    /// Uses the real clock, random generator, disk and network.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(OsRng),
            disk: Arc::new(RealDisk),
            net: TcpNet::shared(),
        }
    }
}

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

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    ozone_kv::blocking(work)
        .await
        .unwrap_or(Err(StartError::ShuttingDown))
}

/// A running SCM. Stop it with [`ScmServer::shutdown`]; dropping it is not a clean shutdown.
pub struct ScmServer {
    scm: Arc<Scm>,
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

/// Resolves a listener address. Blocking.
pub(crate) fn resolve(key: &'static str, address: &HostPort) -> Result<SocketAddr, StartError> {
    address.resolve().map_err(|error| StartError::Listen {
        key,
        address: address.to_string(),
        reason: error.to_string(),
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
        let mut opened = blocking(move || open(&reading)).await?;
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
        let renewal = opened.own.take();
        let members = opened.members.clone();
        let scm = Self::assemble(
            &options,
            opened,
            &host,
            ratis_address,
            context.transport.clone(),
        )
        .await?;
        let listeners = Listeners::bind(&context, &options.config, &members).await?;
        let logins = login::bind(&*options.net, &options.config, &members).await?;
        let http = start_http(&options, &scm, &members).await?;
        let addresses = listeners.addresses(ratis_address, http.address());
        let audit = AuditLog::open(
            &options.config,
            ("scm", "SCMAudit"),
            addresses.client.port(),
        )
        .await?;
        // Without TLS, no request has a user.
        let audit = match scm.host.transport.cluster_id.is_empty() {
            true => audit,
            false => audit.map(AuditLog::limiting_anonymous),
        };
        let mut serving = listeners.serve(&scm, audit.clone());
        serving.extend(logins.map(|bound| login::serve(bound, scm.clone(), audit)));
        let leadership = tokio::spawn(leadership::track(scm.clone()));
        start_workers(&scm);
        if let Some((own, live)) = renewal {
            scm.workers
                .spawn(AuthorityUpkeep::new(scm.clone(), options.clone()));
            let grace = options
                .config
                .get_duration("hdds.x509.renew.grace.duration")?;
            let scm = scm.clone();
            scm.clone().workers.spawn(CertificateRenewal {
                scm,
                own,
                live,
                grace,
            });
        }
        tracing::info!(scm = %scm.identity.scm_id, cluster = scm.identity.cluster_id, ?addresses, "SCM started");
        Ok(Self {
            scm,
            host,
            addresses,
            listeners: serving,
            ratis,
            http,
            leadership,
        })
    }

    async fn assemble(
        options: &ScmOptions,
        opened: StartupState,
        host: &Arc<RaftHost>,
        ratis: SocketAddr,
        transport: ozone_security::tls::Transport,
    ) -> Result<Arc<Scm>, StartError> {
        let group = group::open(options, &opened, host, ratis).await?;
        let StartupState {
            settings,
            epoch_request,
            identity,
            store,
            authority,
            layout,
            ..
        } = opened;
        let clock = options.clock.clone();
        // Random, so that the ids differ from those of earlier runs even if the clock has jumped.
        let first_command = (options.rng.u64() >> 2).cast_signed();
        let uptime = Uptime::new(
            clock.monotonic(),
            settings.health_interval + PAUSE_THRESHOLD,
        );
        let workers = Workers::new(clock.clone());
        let backups = backups::open(
            options,
            (&identity, &layout),
            (group.clone(), store.clone()),
            &workers,
        )?;
        let scm = Arc::new(Scm {
            channels: Channels::new(options.net.clone(), transport.client.clone()).to(Role::Scm),
            host: crate::scm::Host {
                backups,
                transport,
                directories: ozone_raft::Directories::new(
                    options.disk.clone(),
                    vec![layout.db.clone(), layout.ratis.clone()],
                    vec![layout.db.with_file_name(""), layout.ratis],
                ),
                scans: Default::default(),
            },
            rng: options.rng.clone(),
            log: Log::new(group, clock.wall_ms()),
            started_ns: clock.wall_ns(),
            nodes: Nodes::new(settings.health_timeouts, first_command, uptime),
            surveys: crate::survey::Surveys::new(options.net.clone()),
            invitations: crate::node::Invitations::default(),
            replicas: Replicas::default(),
            reports: PipelineReports::default(),
            safemode: SafeMode::new(settings.safemode),
            ids: LocalIds::default(),
            allocator: Allocator::default(),
            deletions: Deletions::default(),
            epochs: Epochs::new(epoch_request),
            workers,
            work_queue: WorkQueue::new(),
            replication_queue: replication::CheckQueue::default(),
            moves: Default::default(),
            authorities: Authorities::new(authority),
            identity,
            settings,
            clock,
            store,
        });
        Ok(scm)
    }

    /// Returns the SCM id and the cluster id.
    pub fn identity(&self) -> &Identity {
        &self.scm.identity
    }

    /// Returns the bound addresses.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Waits until this SCM serves as the leader, or follows one as a voter. That needs a quorum of running SCMs.
    pub fn wait_ready(&self) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            let ready = async {
                while !self.scm.is_ready() {
                    tokio::time::sleep(READY_POLL_INTERVAL).await;
                }
            };
            let waited = tokio::time::timeout(READY_TIMEOUT, ready).await;
            waited.map_err(|_| StartError::NoLeader(READY_TIMEOUT))?;
            // The first pass creates required state, such as the first signing key.
            self.scm.wait_for_pass().await;
            Ok(())
        })
    }

    /// Waits for a fatal error, such as an unwritable Raft log, and returns it. The caller must then stop the SCM.
    pub async fn fatal_error(&self) -> RaftError {
        self.scm.log.group().failed().await
    }

    /// Hands over the leadership, drains calls in flight, stops the workers, and closes the log and the database.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.scm.log.group().step_down().await;
            let stopping = self
                .listeners
                .into_iter()
                .map(|listener| listener.shutdown(SHUTDOWN_GRACE));
            futures::future::join_all(stopping).await;
            self.scm.workers.shutdown().await;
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

fn start_workers(scm: &Arc<Scm>) {
    scm.workers.spawn(Coordinator::new(scm.clone()));
    scm.workers.spawn(BlockDeletion::new(scm.clone()));
    scm.workers.spawn(Replicator::new(scm.clone()));
    scm.workers
        .spawn(ozone_backup::Schedule(scm.host.backups.clone()));
    scm.workers.spawn(Balancer::new(scm.clone()));
}

async fn start_http(
    options: &ScmOptions,
    scm: &Arc<Scm>,
    members: &Members,
) -> Result<HttpServer, StartError> {
    const WHAT: &str = "the HTTP server";
    const HTTP_KEY: &str = "ozone.scm.http-address";
    let key = members.key(&options.config, HTTP_KEY);
    let address = options.config.get_address(&key)?;
    let resolved = blocking(move || resolve(HTTP_KEY, &address)).await?;
    let secure = tls_enabled(&options.config)?;
    let scm = scm.clone();
    let health = health_check(move || {
        let leadership = scm.log.group().watch_leadership().borrow().clone();
        let health = Health {
            healthy: scm.is_ready()
                && scm.log.group().is_in_quorum()
                && !scm.log.group().is_damaged(),
            details: serde_json::json!({
                "leader": scm.log.serving_term().is_some(),
                "role": scm.role().map(MemberRole::as_str),
                "fault": scm.log.group().fault(),
                "diverged": scm.log.group().is_diverged(),
                "corruption": scm.log.group().corruption(),
                "diskFull": scm.log.group().is_disk_full(),
                "term": leadership.term,
                "safeMode": scm.in_safe_mode(),
                "safeModeReason": scm.safe_mode_reason().unwrap_or_default(),
                "datanodes": scm.nodes.registered(),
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
