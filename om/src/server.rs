//! A running OM: its state, its Raft group, its listeners, its background work.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_common::clock::Clock;
use ozone_common::config::{Config, HostPort, scm_addresses};
use ozone_common::disk::Disk;
use ozone_common::http::HttpServer;
use ozone_common::net::Net;
use ozone_common::rng::Rng;
use ozone_common::version_file::VersionFile;
use ozone_common::worker::Workers;
use ozone_kv::BlockCache;
use ozone_proto::om::ozone_manager_service_server::{
    OzoneManagerService, OzoneManagerServiceServer,
};
use ozone_raft::{ChannelConnect, HostConfig, RaftHost};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::ServerHandle;
use ozone_security::enrol::Enrolment;
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use tonic::service::Routes;
use uuid::Uuid;

use crate::admins::Admins;
use crate::background::{
    EmptyTrash, OpenKeyCleanup, Reclaim, ReclaimSnapshots, RetainedSessions, SessionWatch,
    UploadCleanup,
};
use crate::block_writer::BlockWriter;
use crate::blocks::{Blocks, BlocksOptions};
use crate::bootstrap;
use crate::callers::Callers;
use crate::cluster::{self, Cluster, ClusterWatch};
use crate::delegations::Delegations;
use crate::disk_space::DiskSpaceMonitor;
use crate::error::{OmError, Result};
use crate::group::{self, GroupOptions};
use crate::inline_packing::worker::InlinePacker;
use crate::layout::{ClusterIdentity, Layout};
use crate::leader::Leader;
use crate::leases::Leases;
use crate::listeners::{listen, serve_http, serve_raft};
use crate::open_files::OpenFiles;
use crate::pending_unlinks::PendingUnlinks;
use crate::runner::Runner;
use crate::saved_metrics::SavedMetrics;
use crate::security::enrolment;
use crate::service::OmService;
use crate::services::Services;
pub use crate::settings::check_config;
use crate::settings::{default_replication, namespace_cache, number, snapshot_settings};
use crate::snapshots::diff::jobs::Jobs;
use crate::snapshots::diff::store::ReportStore;
use crate::state_machine::OmState;
use crate::tokens::{KeyRefresh, Tokens};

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
    runner: Arc<Runner>,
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
/// cluster id.
pub fn init(options: &OmOptions) -> BoxFuture<'_, Result<String>> {
    Box::pin(async move {
        check_config(&options.config)?;
        let layout = Layout::from_config(&options.config)?;
        let (disk, dirs, config) = (options.disk.clone(), layout.clone(), options.config.clone());
        let known = blocking(move || {
            dirs.check_not_older(&*disk)?;
            config.create_dirs(DIR_KEYS).map_err(start)?;
            VersionFile::read(&*disk, &dirs.current()).map_err(start)
        });
        let known = known.await?;
        let uuid = known.map_or_else(|| options.rng.uuid(), |known| known.uuid);
        let enrolment = Arc::new(make_enrolment(options, &layout, uuid).await?);
        let identity = enrolment.identity().await.map_err(start)?;
        let channels = Arc::new(Channels::new(options.net.clone(), identity));
        let tokens = Arc::new(Tokens::new(options.clock.clone()));
        let info = blocks(options, &channels, (tokens, None))?
            .scm_info()
            .await?;
        let cluster = ClusterIdentity {
            cluster_id: info.cluster_id,
            scm_id: info.scm_id,
        };
        let now_ms = options.clock.wall_ms();
        let disk = options.disk.clone();
        let version = blocking(move || layout.init(&*disk, &cluster, now_ms, uuid)).await?;
        enrolment.obtain().await.map_err(start)?;
        Ok(version.cluster_id)
    })
}

/// Opens the databases of an OM that was initialised.
async fn open_state(
    options: &OmOptions,
    layout: &Layout,
) -> Result<(VersionFile, OmState, ReportStore)> {
    let (disk, layout) = (options.disk.clone(), layout.clone());
    let cache = BlockCache::new(namespace_cache(&options.config)?);
    let open_snapshots = number(&options.config, "ozone.om.snapshot.cache.max.size")?;
    let opened = blocking(move || {
        let version = layout.version(&*disk)?;
        // Open the database first: its lock also protects the diff directory, which is cleared next.
        let state = OmState::open_with(&layout.data, open_snapshots, cache)?;
        Ok((version, state, ReportStore::new(&layout.data)?))
    });
    opened.await
}

async fn make_enrolment(options: &OmOptions, layout: &Layout, uuid: Uuid) -> Result<Enrolment> {
    let (options, layout) = (options.clone(), layout.clone());
    blocking(move || enrolment(&options, &layout, uuid)).await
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
        channels: channels.clone(),
        scm,
        clock: options.clock.clone(),
        rng: options.rng.clone(),
        owner: "om".to_owned(),
        tokens,
        cluster,
    }))
}

fn make_tokens(options: &OmOptions) -> Result<Arc<Tokens>> {
    let lifetime = options.config.get_duration("hdds.block.token.expiry.time");
    let tokens = Tokens::new(options.clock.clone()).with_lifetime(lifetime.map_err(start)?);
    Ok(Arc::new(tokens))
}

impl OmServer {
    /// Starts an OM on directories that were initialised.
    pub fn start(options: OmOptions) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let mut host = None;
            let started = Self::start_on(options, &mut host).await;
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
        started_host: &mut Option<Arc<RaftHost>>,
    ) -> Result<Self> {
        let started = options.clock.monotonic();
        check_config(&options.config)?;
        let layout = Layout::from_config(&options.config)?;
        let (version, state, reports) = open_state(&options, &layout).await?;
        let (state, disk) = (Arc::new(state), options.disk.clone());
        let enrolment = make_enrolment(&options, &layout, version.uuid).await?;
        let scm_security = enrolment.settings.scm.clone();
        let (transport, keeper) = enrolment.start().await.map_err(start)?;
        let host = RaftHost::new(HostConfig {
            node_id: version.uuid,
            connect: ChannelConnect::new(options.net.clone(), transport.client.clone()),
        });
        let host = host.map_err(start)?;
        *started_host = Some(host.clone());
        let channels = Arc::new(Channels::new(options.net.clone(), transport.client.clone()));
        let tokens = make_tokens(&options)?;
        let cluster = Cluster::new(&layout.current(), &version, scm(&options.config)?);
        let cluster = Arc::new(cluster);
        let blocks = blocks(&options, &channels, (tokens.clone(), Some(cluster.clone())))?;
        cluster::check_at_startup(&blocks).await?;
        let guard = |roles| Guard::new(&version.cluster_id, roles);
        let context = (&options, &transport);
        let raft = serve_raft(context, &host, guard(&[Role::Om])).await?;
        let group_options = GroupOptions {
            layout: &layout,
            cluster_id: &version.cluster_id,
            address: raft.address(),
            disk,
        };
        let group = group::open(group_options, &host, state.clone()).await?;

        let refresh = KeyRefresh {
            channels: channels.clone(),
            scm: scm_security,
            tokens,
        };
        let leader = Arc::new(Leader {
            state,
            group: group.clone(),
            blocks,
            delegations: Delegations::default(),
            open_files: OpenFiles::default(),
            pending_unlinks: PendingUnlinks::default(),
            leases: Leases::new(options.clock.clone()),
            default_replication: default_replication(&options.config)?,
            locks: crate::locks::Locks::default(),
            disk_space: Arc::default(),
            snapshots: snapshot_settings(&options.config)?,
            diffs: Jobs::new(reports),
            full_scans: Default::default(),
            clock: options.clock.clone(),
            rng: options.rng.clone(),
            admins: Admins::from_config(&options.config),
        });
        let address = options
            .config
            .get_address("ozone.om.address")
            .map_err(start)?;
        let listener = listen(context, "ozone.om.address", address.clone()).await?;
        let client_address = HostPort::new(address.host.clone(), listener.address().port());
        let services = Services {
            nodes: [(version.uuid, ("om".to_owned(), client_address))].into(),
        };
        let runner = Arc::new(Runner {
            leader: leader.clone(),
            services,
        });
        let http = serve_http(&options, &group).await?;

        group::become_leader(&leader, started).await?;
        // The workers start after the sessions are loaded, so that they reclaim no open file.
        let workers = background(&options, &layout, &runner, channels)?;
        workers.spawn(keeper);
        workers.spawn(refresh);
        workers.spawn(ClusterWatch(leader.clone()));
        let metrics = saved_metrics(&options, &layout, &leader)?;
        workers.spawn(metrics.clone());
        bootstrap::assign_root_owner(&leader).await?;
        let service = Arc::new(OmService {
            runner: runner.clone(),
            guard: guard(&[Role::Client]),
            callers: Callers::new(options.clock.clone()),
            cluster_id: version.cluster_id.parse().map_err(start)?,
        });
        let routes = OzoneManagerServiceServer::from_arc(service.clone())
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
            .max_encoding_message_size(ozone_rpc::MAX_MESSAGE);
        let client = listener.serve(Routes::new(routes));
        Ok(Self {
            service,
            runner,
            host,
            workers,
            client,
            raft,
            http,
            cluster,
            metrics,
        })
    }

    /// Waits for an error that requires a shutdown: SCM belongs to another cluster, or the Raft log cannot be written.
    pub async fn fatal_error(&self) -> OmError {
        tokio::select! {
            foreign = self.cluster.wait_for_mismatch() => foreign,
            failed = self.runner.leader.group.failed() => OmError::from(failed),
        }
    }

    /// Returns the service for clients in this process. It trusts their claimed identity, as it does without TLS.
    pub fn service(&self) -> Arc<dyn OzoneManagerService> {
        self.service.clone()
    }

    /// Returns the bound addresses.
    pub fn addresses(&self) -> OmAddresses {
        OmAddresses {
            client: self.client.address(),
            http: self.http.address(),
        }
    }

    /// Completes the requests in flight, then stops and flushes the database.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.workers.shutdown().await;
            self.client.shutdown(SHUTDOWN_GRACE).await;
            self.host.shutdown().await;
            self.raft.shutdown(SHUTDOWN_GRACE).await;
            self.http.shutdown().await;
            if let Err(error) = self.metrics.save().await {
                tracing::warn!(%error, "cannot save the key count to omMetrics");
            }
            let state = self.runner.leader.state.clone();
            let flushed = ozone_kv::blocking(move || state.store().and_then(|s| s.flush())).await;
            if let Ok(Err(error)) = flushed {
                tracing::error!(%error, "last flush failed: the log will be replayed at the next start");
            }
        })
    }
}

fn saved_metrics(options: &OmOptions, layout: &Layout, leader: &Leader) -> Result<SavedMetrics> {
    let key = "ozone.om.save.metrics.interval";
    let interval = options.config.get_duration(key).map_err(start)?;
    let context = (options.disk.clone(), layout.data.as_path());
    Ok(SavedMetrics::new(leader.state.clone(), context, interval))
}

/// Starts the background workers.
fn background(
    options: &OmOptions,
    layout: &Layout,
    runner: &Arc<Runner>,
    channels: Arc<Channels>,
) -> Result<Workers> {
    let workers = Workers::new(options.clock.clone());
    let duration = |key| options.config.get_duration(key).map_err(start);
    let interval = duration("ozone.block.deleting.service.interval")?;
    workers.spawn(SessionWatch {
        runner: runner.clone(),
        last_check: None,
    });
    workers.spawn(RetainedSessions {
        runner: runner.clone(),
        retention: duration("ozone.om.session.retention")?,
    });
    workers.spawn(DiskSpaceMonitor {
        disk_space: runner.leader.disk_space.clone(),
        disk: options.disk.clone(),
        dirs: vec![layout.data.clone(), layout.raft.clone()],
    });
    workers.spawn(InlinePacker::new(runner.clone(), BlockWriter { channels }));
    workers.spawn(Reclaim {
        runner: runner.clone(),
        interval,
        grace: duration("ozone.om.freed.block.grace")?,
    });
    workers.spawn(ReclaimSnapshots {
        runner: runner.clone(),
        interval: duration("ozone.snapshot.deleting.service.interval")?,
    });
    workers.spawn(OpenKeyCleanup {
        runner: runner.clone(),
        interval: duration("ozone.om.open.key.cleanup.service.interval")?,
        age: duration("ozone.om.open.key.expire.threshold")?,
    });
    workers.spawn(UploadCleanup {
        runner: runner.clone(),
        interval: duration("ozone.om.open.mpu.cleanup.service.interval")?,
        age: duration("ozone.om.open.mpu.expire.threshold")?,
    });
    if let Some(emptier) = EmptyTrash::from_config(&options.config, runner)? {
        workers.spawn(emptier);
    }
    Ok(workers)
}
