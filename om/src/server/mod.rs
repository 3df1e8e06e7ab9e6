//! A running OM: its state, its Raft group, its listeners, its background work.

mod backups;
mod epochs;
pub(crate) mod group;
pub(crate) mod listeners;
pub(crate) mod monitor;
pub mod security;
pub(crate) mod settings;
pub(crate) mod tenures;
pub mod transport;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_backup::EpochRequest;
use ozone_blockio::{BlockConfig, Datanodes};
use ozone_common::cache::Cache;
use ozone_common::clock::Clock;
use ozone_common::net::Net;
use ozone_common::rng::Rng;
use ozone_common::supervisor;
use ozone_common::worker::Workers;
use ozone_config::{Config, om_nodes, scm_addresses};
use ozone_disk::Disk;
use ozone_disk::version_file::VersionFile;
use ozone_http::HttpServer;
use ozone_kv::BlockCache;
use ozone_proto::om::ozone_manager_service_server::OzoneManagerService;
use ozone_raft::{ChannelConnect, Group, HostConfig, RaftHost};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::ServerHandle;
use ozone_security::enrol::Enrolment;
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use ozone_telemetry::audit::AuditLog;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::access::admins::AdminConfig;
use crate::access::users::Users;
use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::replica::block_pool::BlockPool;
use crate::replica::block_tokens::{KeyRefresh, KeySource, Tokens};
use crate::replica::cluster_id::{self, Cluster, ClusterWatch};
use crate::replica::diff_jobs::Jobs;
use crate::replica::identities::Host;
use crate::replica::keyring::{KeyCheck, Keyring};
use crate::replica::scm_client::{Blocks, BlocksOptions};
use crate::replica::secrets::{KeyExchange, Secrets};
use crate::replica::state::OmState;
use crate::replica::token_periods::Periods;
use crate::replica::virtual_blocks::OPENED_MAP_BYTES;
use crate::request::activity::Activity;
use crate::request::handler::Handler;
use crate::request::serving::Serving;
pub use crate::server::group::survivor;
use crate::server::group::{GroupOptions, Nodes};
use crate::server::listeners::{listen, serve_clients, serve_http, serve_raft};
use crate::server::monitor::MonitorService;
use crate::server::security::{enrol, enrolment};
pub use crate::server::settings::check;
use crate::server::settings::{
    default_bucket_layout, default_replication, default_undelete, namespace_cache, number,
    snapshot_settings,
};
use crate::server::tenures::Tenures;
use crate::server::transport::grpc::PeerService;
use crate::server::transport::grpc::{InProcessService, OmService};
use crate::server::transport::hadoop::{HadoopService, MapService, Methods};
use crate::state::snapshots::diff::store::ReportStore;
use crate::store::storage_dirs::{ClusterIdentity, StorageDirs};
use crate::workers::defrag::DefragmentSnapshots;
use crate::workers::saved_metrics::SavedMetrics;

/// Config keys of the OM's directories.
const DIR_KEYS: &[&str] = &[
    "ozone.metadata.dirs",
    "ozone.om.db.dirs",
    "ozone.om.ratis.storage.dir",
];
/// How long a stopping listener waits for requests in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// The configuration and the injectable interfaces of an OM.
#[derive(Clone)]
pub struct OmOptions {
    pub config: Config,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    pub net: Arc<dyn Net>,
    pub disk: Arc<dyn Disk>,
}

/// A running OM.
pub struct OmServer {
    service: Arc<OmService>,
    replica: Arc<Replica>,
    serving: Serving,
    /// `None` once its result was taken.
    tenures: Mutex<Option<JoinHandle<Result<()>>>>,
    stop_tenures: CancellationToken,
    host: Arc<RaftHost>,
    workers: Workers,
    client: ServerHandle,
    raft: ServerHandle,
    http: HttpServer,
    cluster: Arc<Cluster>,
    metrics: SavedMetrics,
}

/// Where an OM listens.
#[derive(Debug, Clone, Copy)]
pub struct OmAddresses {
    /// Client RPC.
    pub client: SocketAddr,
    /// `/prom` and `/health`.
    pub http: SocketAddr,
}

pub(crate) fn start(error: impl std::fmt::Display) -> OmError {
    OmError::Start(error.to_string())
}

/// Initializes the OM's directories for the cluster of its SCM, and obtains a certificate. Idempotent. Returns the
/// cluster id. Refuses to give a sole OM an empty namespace if the datanodes hold data.
pub fn init(options: &OmOptions) -> BoxFuture<'_, Result<String>> {
    init_with(options, false)
}

/// Like [`init`], but accepts an empty namespace. That begins an epoch, so the blocks stay until the operator agrees.
pub fn force_init(options: &OmOptions) -> BoxFuture<'_, Result<String>> {
    init_with(options, true)
}

fn init_with(options: &OmOptions, is_forced: bool) -> BoxFuture<'_, Result<String>> {
    Box::pin(async move {
        let dirs = StorageDirs::from_config(&options.config)?;
        let (disk, checked, config) = (options.disk.clone(), dirs.clone(), options.config.clone());
        let known = blocking(move || {
            checked.check_not_older(&*disk)?;
            config.create_dirs(DIR_KEYS).map_err(start)?;
            VersionFile::read(&*disk, &checked.current()).map_err(start)
        });
        let known = known.await?;
        // One of several OMs may be about to join the others. Its first tenure repeats the check.
        let founds = known.is_none() && om_nodes(&options.config).map_err(start)?.len() == 1;
        let uuid = known.map_or_else(|| options.rng.uuid(), |known| known.uuid);
        let enrolment = Arc::new(make_enrolment(options, &dirs, uuid).await?);
        let identity = enrolment.identity().await.map_err(start)?;
        let channels = Arc::new(Channels::new(options.net.clone(), identity));
        let tokens = Arc::new(Tokens::new(options.clock.clone()));
        let info = blocks(options, &channels, (tokens, None))?
            .scm_info()
            .await?;
        let holds_data = info.holds_data();
        let cluster = ClusterIdentity {
            cluster_id: info.cluster_id,
            scm_id: info.scm_id,
        };
        let now_ms = options.clock.wall_ms();
        let disk = options.disk.clone();
        let version = blocking(move || {
            if founds && holds_data && !is_forced {
                dirs.check_unused(&*disk, &cluster.cluster_id)?;
                return Err(epochs::data_exists());
            }
            let version = dirs.init(&*disk, &cluster, now_ms, uuid)?;
            let request = EpochRequest::read(disk.clone(), &dirs.current()).map_err(start)?;
            if holds_data && is_forced && request.pending().is_none() {
                dirs.request_epoch(&*disk, epochs::FORCED_INIT)?;
            }
            Ok(version)
        });
        let version = version.await?;
        enrolment.obtain().await.map_err(start)?;
        Ok(version.cluster_id)
    })
}

/// Opens the databases of an OM that was initialised.
async fn open_state(
    options: &OmOptions,
    dirs: &StorageDirs,
) -> Result<(VersionFile, OmState, ReportStore)> {
    let (disk, dirs) = (options.disk.clone(), dirs.clone());
    let cache = BlockCache::new(namespace_cache(&options.config)?);
    let open_snapshots = number(&options.config, "ozone.om.snapshot.cache.max.size")?;
    let feed_bytes = options
        .config
        .get_size("ozone.om.change.feed.size")
        .map_err(start)?;
    let feed_bytes = usize::try_from(feed_bytes).unwrap_or(usize::MAX);
    let opened = blocking(move || {
        let version = dirs.version(&*disk)?;
        // Open the database first: its lock also protects the diff directory, which is cleared next.
        let state = OmState::open_with(&dirs.data, open_snapshots, (cache, feed_bytes))?;
        Ok((version, state, ReportStore::new(&dirs.data)?))
    });
    opened.await
}

async fn make_enrolment(options: &OmOptions, dirs: &StorageDirs, uuid: Uuid) -> Result<Enrolment> {
    let (options, dirs) = (options.clone(), dirs.clone());
    blocking(move || enrolment(&options, &dirs, uuid)).await
}

/// Runs on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    ozone_kv::blocking(work).await.map_err(start)?
}

fn scm(config: &Config) -> Result<Vec<String>> {
    scm_addresses(config, "ozone.scm.block.client.address").map_err(start)
}

fn blocks(
    options: &OmOptions,
    channels: &Arc<Channels>,
    (tokens, cluster): (Arc<Tokens>, Option<Arc<Cluster>>),
) -> Result<Blocks> {
    let scm = scm(&options.config)?;
    Ok(Blocks::new(BlocksOptions {
        channels: Arc::new(channels.to(Role::Scm)),
        scm,
        clock: options.clock.clone(),
        rng: options.rng.clone(),
        owner: group::service_id(&options.config)?,
        tokens,
        cluster,
    }))
}

fn make_tokens(options: &OmOptions, source: KeySource) -> Result<Arc<Tokens>> {
    let lifetime = options.config.get_duration("hdds.block.token.expiry.time");
    let tokens = Tokens::new(options.clock.clone()).with_lifetime(lifetime.map_err(start)?);
    Ok(Arc::new(tokens.with_source(source)))
}

/// Creates the clients of SCM. Fails if it serves another cluster.
async fn connect_scm(
    options: &OmOptions,
    (dirs, version): (&StorageDirs, &VersionFile),
    channels: &Arc<Channels>,
    scm_security: Vec<String>,
) -> Result<(Arc<Tokens>, Arc<Cluster>, Blocks)> {
    let key_source = KeySource {
        channels: Arc::new(channels.to(Role::Scm)),
        scm: scm_security,
        cluster_id: version.cluster_id.parse().map_err(start)?,
    };
    let tokens = make_tokens(options, key_source)?;
    let cluster = Arc::new(Cluster::new(
        &dirs.current(),
        version,
        scm(&options.config)?,
    ));
    let blocks = blocks(options, channels, (tokens.clone(), Some(cluster.clone())))?;
    cluster_id::check_at_startup(&blocks).await?;
    Ok((tokens, cluster, blocks))
}

impl OmServer {
    /// Starts an OM on directories that were initialised. If all configured OMs are empty, they found the service.
    /// Otherwise an empty OM joins it. A single OM is the leader when this returns.
    pub fn start(options: OmOptions) -> BoxFuture<'static, Result<Self>> {
        Self::start_as(options, true)
    }

    /// Like [`start`](Self::start), but an empty OM only joins an existing service.
    pub fn bootstrap(options: OmOptions) -> BoxFuture<'static, Result<Self>> {
        Self::start_as(options, false)
    }

    fn start_as(options: OmOptions, may_found: bool) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let mut host = None;
            let started = Self::start_on(options, may_found, &mut host).await;
            if let (Err(_), Some(host)) = (&started, host) {
                // Dropping the host would abort its group in the middle of its work.
                host.shutdown().await;
            }
            started
        })
    }

    /// Starts the OM. Stores the Raft host in `started_host`, so that the caller can shut it down after a failure.
    async fn start_on(
        options: OmOptions,
        may_found: bool,
        started_host: &mut Option<Arc<RaftHost>>,
    ) -> Result<Self> {
        let started = options.clock.monotonic();
        let nodes = Nodes::find(&options.config, may_found).await?;
        let methods = Methods::read(&options).await?;
        let dirs = StorageDirs::from_config(&options.config)?;
        let (version, state, reports) = open_state(&options, &dirs).await?;
        let state = Arc::new(state);
        let enrolment = make_enrolment(&options, &dirs, version.uuid).await?;
        let scm_security = enrolment.settings.scm.clone();
        let (transport, keeper, secrets) = enrol(enrolment, &version.cluster_id).await?;
        let host = RaftHost::new(HostConfig {
            node_id: version.uuid,
            connect: ChannelConnect::new(options.net.clone(), transport.client.clone(), Role::Om),
        });
        let host = started_host.insert(host.map_err(start)?).clone();
        let channels = Arc::new(Channels::new(options.net.clone(), transport.client.clone()));
        let (tokens, cluster, blocks) =
            connect_scm(&options, (&dirs, &version), &channels, scm_security).await?;
        let guard = Guard::new(&version.cluster_id, &[Role::Om]);
        let (context, serving) = ((&options, &transport), Serving::default());
        let own_host = own_host(&options);
        let peers = PeerService(serving.clone(), own_host.clone());
        let raft = serve_raft(context, &nodes.own, (&host, peers), guard).await?;
        let listener = listen(context, "ozone.om.address", nodes.own.address.clone()).await?;
        let port = listener.address().port();
        let audit = AuditLog::open(&options.config, ("om", "OMAudit"), port).await;
        let audit = audit.map_err(start)?;
        let group_options = GroupOptions {
            options: &options,
            dirs: &dirs,
            cluster_id: &version.cluster_id,
            nodes: &nodes,
            bound: (raft.address(), listener.address()),
        };
        let group = group::open(group_options, &host, state.clone()).await?;
        let is_alone = nodes.is_single() && group.members().len() == 1;
        let (stores, sources) = ((state, reports, secrets), (blocks, own_host));
        let member = (group, nodes.own.address.with_port(port).to_string());
        let replica = Arc::new(replica(&options, stores, member, sources, &channels)?);
        let http = serve_http(&options, &nodes.own, &replica).await?;
        let (workers, metrics) = start_workers(&options, &dirs, &replica, tokens)?;
        let backups = backups::schedule(&options.config, &version, &replica, &workers)?;
        workers.spawn(keeper);
        let stop_tenures = CancellationToken::new();
        let activity = Arc::new(Activity::default());
        let tenures = Tenures {
            backups: backups.clone(),
            activity: activity.clone(),
            replica: replica.clone(),
            serving: serving.clone(),
            config: options.config.clone(),
            disk: options.disk.clone(),
            channels: Arc::new(channels.to(Role::Datanode)),
            alone_since: is_alone.then_some(started),
            stop: stop_tenures.clone(),
        };
        let mut tenures = supervisor::spawn("tenures", tenures.run());
        if is_alone {
            tokio::select! {
                () = serving.wait() => {}
                failed = &mut tenures => {
                    workers.shutdown().await;
                    return Err(tenure_error(failed));
                }
            }
        }
        let handler = Arc::new(Handler::new(
            &replica,
            &serving,
            &activity,
            channels,
            audit.clone(),
        ));
        let hadoop = HadoopService::new((methods, &transport), handler.clone(), &replica, &serving);
        let monitor = MonitorService::new(
            (&options, transport),
            (&dirs, &version),
            (&replica, &serving),
            (activity, backups, audit),
        )?;
        let service = OmService::new(handler, replica.clone(), &version.cluster_id);
        let service = Arc::new(service.map_err(start)?);
        let maps = MapService(replica.clone());
        let client = serve_clients(listener, &service, monitor, hadoop, maps);
        Ok(Self {
            service,
            replica,
            serving,
            tenures: Mutex::new(Some(tenures)),
            stop_tenures,
            host,
            workers,
            client,
            raft,
            http,
            cluster,
            metrics,
        })
    }

    /// Waits for an error that requires a shutdown: SCM belongs to another cluster, the Raft log cannot be written, or
    /// this OM was decommissioned.
    pub async fn fatal_error(&self) -> OmError {
        let tenures = async {
            let mut task = self.tenures.lock().await;
            let Some(running) = task.as_mut() else {
                return std::future::pending().await;
            };
            let failed = running.await;
            *task = None;
            tenure_error(failed)
        };
        let group = &self.replica.group;
        tokio::select! {
            biased;
            foreign = self.cluster.wait_for_mismatch() => foreign,
            failed = group.failed() => OmError::from(failed),
            failed = tenures => group.fault().map_or(failed, |cause| ozone_raft::RaftError::Fatal(cause).into()),
        }
    }

    /// Returns the service for clients in this process. It trusts their claimed identity, as it does without TLS.
    pub fn service(&self) -> Arc<dyn OzoneManagerService> {
        Arc::new(InProcessService(self.service.clone()))
    }

    /// Returns the client addresses of all OMs if this one leads them, and otherwise none.
    pub fn led_members(&self) -> Vec<String> {
        let group = &self.replica.group;
        if !(group.is_leader() && group.is_in_quorum()) {
            return Vec::new();
        }
        let members = group.members().into_iter();
        members.map(|member| member.info.client_address).collect()
    }

    /// Returns the bound addresses.
    pub fn addresses(&self) -> OmAddresses {
        OmAddresses {
            client: self.client.address(),
            http: self.http.address(),
        }
    }

    /// Hands over the leadership, completes the requests in flight, then stops and flushes the database.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.replica.group.step_down().await;
            self.stop_tenures.cancel();
            if let Some(tenures) = self.tenures.into_inner()
                && let Ok(Err(error)) = tenures.await
            {
                tracing::warn!(%error, "the OM had stopped leading");
            }
            self.workers.shutdown().await;
            self.client.shutdown(SHUTDOWN_GRACE).await;
            self.serving.clear();
            self.host.shutdown().await;
            // The other OMs keep their streams open, and the group is closed.
            self.raft.shutdown(Duration::ZERO).await;
            self.http.shutdown().await;
            if let Err(error) = self.metrics.save().await {
                tracing::warn!(%error, "cannot save the key count to omMetrics");
            }
            let state = self.replica.state.clone();
            let flushed = ozone_kv::blocking(move || state.store().and_then(|s| s.flush())).await;
            if let Ok(Err(error)) = flushed {
                tracing::error!(%error, "last flush failed: the log will be replayed at the next start");
            }
        })
    }
}

fn own_host(options: &OmOptions) -> Arc<Host> {
    Arc::new(Host {
        admins: AdminConfig::from_config(&options.config),
        users: Users::new(options.clock.clone()),
    })
}

fn replica(
    options: &OmOptions,
    (state, reports, secrets): (Arc<OmState>, ReportStore, Secrets),
    (group, address): (Arc<Group>, String),
    (blocks, host): (Blocks, Arc<Host>),
    channels: &Arc<Channels>,
) -> Result<Replica> {
    Ok(Replica {
        state,
        group,
        address,
        blocks,
        block_pool: BlockPool::new(&options.config, options.clock.clone()).map_err(start)?,
        datanodes: Datanodes::new(
            BlockConfig::default(),
            Arc::new(channels.to(Role::Datanode)),
        ),
        lease_soft_limit: options
            .config
            .get_duration("ozone.om.lease.soft.limit")
            .map_err(start)?,
        default_replication: default_replication(&options.config)?,
        default_bucket_layout: default_bucket_layout(&options.config)?,
        default_undelete: default_undelete(&options.config)?,
        snapshots: snapshot_settings(&options.config)?,
        opened_maps: Cache::new(OPENED_MAP_BYTES),
        diffs: Jobs::new(reports),
        clock: options.clock.clone(),
        rng: options.rng.clone(),
        host,
        secrets,
        keyring: Keyring::from_config(&options.config)?,
        peers: Arc::new(channels.to(Role::Om)),
        token_periods: Periods::from_config(&options.config).map_err(start)?,
    })
}

fn tenure_error(ended: Result<Result<()>, tokio::task::JoinError>) -> OmError {
    match ended {
        Ok(Err(error)) => error,
        Ok(Ok(())) => ozone_raft::RaftError::ShuttingDown.into(),
        Err(panic) => start(panic),
    }
}

/// Starts the workers that run on every member.
fn start_workers(
    options: &OmOptions,
    dirs: &StorageDirs,
    replica: &Arc<Replica>,
    tokens: Arc<Tokens>,
) -> Result<(Workers, SavedMetrics)> {
    let interval = options
        .config
        .get_duration("ozone.om.save.metrics.interval");
    let context = (options.disk.clone(), dirs.data.as_path());
    let metrics = SavedMetrics::new(replica.state.clone(), context, interval.map_err(start)?);
    let interval = options
        .config
        .get_duration("ozone.om.snapshot.defrag.interval");
    let defrag = DefragmentSnapshots::new(
        replica.state.clone(),
        interval.map_err(start)?,
        options.clock.clone(),
    );
    let workers = Workers::new(options.clock.clone());
    workers.spawn(defrag);
    workers.spawn(metrics.clone());
    workers.spawn(ClusterWatch(replica.clone()));
    workers.spawn(KeyExchange(replica.clone()));
    workers.spawn(KeyCheck(replica.clone()));
    workers.spawn(KeyRefresh(tokens));
    Ok((workers, metrics))
}
