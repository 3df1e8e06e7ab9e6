//! Formats, starts and stops an SCM.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::config::{Config, HostPort};
use ozone_common::disk::{Disk, RealDisk};
use ozone_common::http::{Health, HttpServer, health_check};
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::{OsRng, Rng};
use ozone_common::version_file::VersionFile;
use ozone_common::worker::Workers;
use ozone_kv::blocking;
use ozone_raft::{ChannelConnect, GroupConfig, HostConfig, RaftError, RaftHost, RaftOptions};
use ozone_rpc::server::ServerHandle;
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{host_names, tls_enabled};
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use crate::authority::{Authority, CertificatePolicy};
use crate::block::{Allocator, LocalIds};
use crate::container::replicas::Replicas;
use crate::coordinator::Coordinator;
use crate::deleted_blocks::{self, BlockDeletion, Deletions};
use crate::error::StartError;
use crate::layout::{Cluster, Environment, Identity, Layout, format};
use crate::listeners::{BindContext, Listeners, bind, configured};
use crate::log::Log;
use crate::members::Members;
use crate::node::Nodes;
use crate::node::uptime::Uptime;
use crate::pipeline::reports::PipelineReports;
use crate::replication::{self, Replicator};
use crate::safemode::SafeMode;
use crate::scm::{Scm, WorkQueue};
use crate::settings::Settings;
use crate::state_machine::Store;
use crate::transport::{CertificateRenewal, OwnCertificate, transport};

/// How long shutdown waits for calls in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// A health check that is later than this indicates that SCM was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);
/// How long startup waits for a leader.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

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

/// Formats an SCM for the cluster `cluster_id` (`CID-<uuid>`), or for a new cluster. Keeps directories that are already
/// formatted, and fails if they belong to another cluster. Blocking.
pub fn init(config: &Config, cluster_id: Option<&str>) -> Result<Identity, StartError> {
    let cluster = cluster_id.map(|id| Cluster {
        cluster_id: id.to_owned(),
        c_time: None,
    });
    let (layout, identity) = format_with_defaults(config, cluster.as_ref())?;
    let policy = CertificatePolicy::from_config(config)?;
    let now_ms = SystemClock::new().wall_ms();
    Authority::create(&layout.authority, &identity, policy, now_ms)?;
    if let Some(authority) = Authority::load(&layout.authority, policy)? {
        let serial = authority.serial()?;
        VersionFile::set_extra(&RealDisk, &layout.version, "scmCertSerialId", &serial)?;
    }
    Ok(identity)
}

/// Formats an additional SCM for an existing cluster. Blocking.
pub fn bootstrap(config: &Config, cluster: &Cluster) -> Result<Identity, StartError> {
    Ok(format_with_defaults(config, Some(cluster))?.1)
}

/// Formats with the real clock, random generator and disk.
fn format_with_defaults(
    config: &Config,
    cluster: Option<&Cluster>,
) -> Result<(Layout, Identity), StartError> {
    let env = Environment {
        disk: &RealDisk,
        clock: &SystemClock::new(),
        rng: &OsRng,
    };
    format(config, cluster, &env)
}

/// A running SCM. Stop it with [`ScmServer::shutdown`]; dropping it is not a clean shutdown.
pub struct ScmServer {
    scm: Arc<Scm>,
    host: Arc<RaftHost>,
    addresses: Addresses,
    listeners: Vec<ServerHandle>,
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
        ratis: resolve("ozone.scm.ratis.port", members.ratis())?,
        store: Arc::new(Store::open(&layout.db)?),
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
        let opened = blocking(move || open(&reading)).await;
        let mut opened = opened.map_err(|e| StartError::Members(e.to_string()))??;
        let context = BindContext {
            net: options.net.clone(),
            transport: transport(opened.own.as_ref().map(|(_, live)| live))?,
        };
        let host = RaftHost::new(HostConfig {
            node_id: opened.identity.scm_id,
            connect: ChannelConnect::new(options.net.clone(), context.transport.client.clone()),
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
        let scm = Self::assemble(&options, opened, &host, ratis_address).await?;
        let listeners = Listeners::bind(&context, &options.config, &scm.members).await?;
        let http = start_http(&options, &scm).await?;
        let addresses = listeners.addresses(ratis_address, http.address());
        let mut serving = listeners.serve(&scm);
        serving.push(ratis);
        let leadership = tokio::spawn(track_leadership(scm.clone()));
        start_workers(&scm);
        if let Some((own, live)) = renewal {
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
            http,
            leadership,
        })
    }

    async fn assemble(
        options: &ScmOptions,
        opened: StartupState,
        host: &Arc<RaftHost>,
        ratis: SocketAddr,
    ) -> Result<Arc<Scm>, StartError> {
        let StartupState {
            settings,
            members,
            layout,
            identity,
            store,
            authority,
            ..
        } = opened;
        let own_address = match members.is_replicated() {
            true => members.ratis().to_string(),
            false => ratis.to_string(),
        };
        let group = GroupConfig {
            group_id: identity.group,
            storage_dir: layout.ratis,
            members: members.peers(identity.group, identity.scm_id, own_address),
            options: RaftOptions {
                disk: options.disk.clone(),
                ..RaftOptions::default()
            },
        };
        let group = host.open_group(group, store.clone()).await;
        let group = group.map_err(|error| match error {
            source @ RaftError::LogLost { .. } => StartError::Log {
                key: members.key(&options.config, "ozone.scm.ratis.storage.dir"),
                source,
            },
            other => other.into(),
        })?;
        let clock = options.clock.clone();
        // Keeps command ids above the ids of all earlier runs.
        let first_command = i64::try_from(clock.wall_ms()).unwrap_or(0) << 16;
        let uptime = Uptime::new(
            clock.monotonic(),
            settings.health_interval + PAUSE_THRESHOLD,
        );
        let scm = Arc::new(Scm {
            config: options.config.clone(),
            members,
            rng: options.rng.clone(),
            log: Log::new(group),
            nodes: Nodes::new(settings.health_timeouts, first_command, uptime),
            replicas: Replicas::default(),
            reports: PipelineReports::default(),
            safemode: SafeMode::new(settings.safemode),
            ids: LocalIds::default(),
            allocator: Allocator::default(),
            deletions: Deletions::default(),
            workers: Workers::new(clock.clone()),
            work_queue: WorkQueue::new(),
            replication_queue: replication::CheckQueue::default(),
            authority,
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

    /// Waits until another SCM is the leader or this SCM is serving as the leader.
    pub fn wait_ready(&self) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            let mut passes = self.scm.work_queue.watch();
            let mut changes = self.scm.log.group().watch_leadership();
            let ready = async {
                loop {
                    let leadership = changes.borrow_and_update().clone();
                    let led_by_other = leadership.leader.is_some() && !leadership.is_leader;
                    if led_by_other || self.scm.log.serving_term().is_some() {
                        return;
                    }
                    // Every leadership change triggers a coordinator pass.
                    tokio::select! {
                        changed = passes.changed() => if changed.is_err() { return },
                        changed = changes.changed() => if changed.is_err() { return },
                    }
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

    /// Stops accepting calls, drains calls in flight, stops the workers, and closes the log and the database.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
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
            self.http.shutdown().await;
        })
    }
}

/// Tracks leadership. Resets the leader's soft state when this SCM becomes the leader.
async fn track_leadership(scm: Arc<Scm>) {
    let follower = scm.clone();
    let follow = scm.log.follow_leadership(move |term| {
        match term {
            Some(term) => {
                tracing::info!(term, "became the leader");
                follower.deletions.reset();
                let warm = follower.clone();
                // Prefetch local ids, so that the first allocation does not wait for Raft.
                tokio::spawn(async move {
                    if let Err(error) = warm.refill_ids().await {
                        tracing::debug!(%error, "cannot prefetch local ids");
                    }
                });
            }
            None => tracing::info!("lost leadership"),
        }
        follower.request_pass();
        follower.workers.wake(deleted_blocks::NAME);
        follower.workers.wake(replication::NAME);
    });
    follow.await;
}

fn start_workers(scm: &Arc<Scm>) {
    scm.workers.spawn(Coordinator::new(scm.clone()));
    scm.workers.spawn(BlockDeletion::new(scm.clone()));
    scm.workers.spawn(Replicator::new(scm.clone()));
}

async fn start_http(options: &ScmOptions, scm: &Arc<Scm>) -> Result<HttpServer, StartError> {
    const WHAT: &str = "the HTTP server";
    const HTTP_KEY: &str = "ozone.scm.http-address";
    let key = scm.members.key(&options.config, HTTP_KEY);
    let address = options.config.get_address(&key)?;
    let resolved = blocking(move || resolve(HTTP_KEY, &address)).await;
    let resolved = resolved.map_err(|e| StartError::Members(e.to_string()))??;
    let secure = tls_enabled(&options.config)?;
    let scm = scm.clone();
    let health = health_check(move || {
        let leadership = scm.log.group().watch_leadership().borrow().clone();
        let health = Health {
            healthy: leadership.leader.is_some(),
            details: serde_json::json!({
                "leader": scm.log.serving_term().is_some(),
                "fault": scm.log.group().fault(),
                "term": leadership.term,
                "safeMode": scm.safemode.is_on(),
                "safeModeReason": scm.safemode.reason(),
                "datanodes": scm.nodes.registered(),
            }),
        };
        async move { health }
    });
    let started = HttpServer::start(
        options.net.as_ref(),
        (resolved, secure),
        health,
        axum::Router::new(),
    );
    started.await.map_err(|error| StartError::Bind {
        what: WHAT,
        reason: error.hint(&key),
    })
}
