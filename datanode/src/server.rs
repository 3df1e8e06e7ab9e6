//! A running datanode: listeners, heartbeats and background work around one [`Node`].

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_blockio::{BlockConfig, Datanodes};
use ozone_common::http::{Health, HttpServer, Monitoring, health_check};
use ozone_common::topology::DEFAULT_RACK;
use ozone_common::worker::Workers;
use ozone_kv::BlockCache;
use ozone_proto::address::HTTP_PORT;
use ozone_proto::hdds::{DatanodeDetailsProto, Port};
use ozone_proto::monitor::datanode_monitor_service_server::DatanodeMonitorServiceServer;
use ozone_proto::scm::datanode_peer_service_server::DatanodePeerServiceServer;
use ozone_raft::{ChannelConnect, HostConfig, RaftHost};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::{Listener, ServerHandle};
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use ozone_security::login;
use ozone_security::networks::{Networks, SIMPLE_NETWORKS};
use ozone_security::tls::Transport;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use uuid::Uuid;

use crate::container::ContainerSet;
use crate::disk_balancer::DiskBalancer;
use crate::error::StartError;
use crate::footprint::{FootprintMeter, Part};
use crate::heartbeat::{Heartbeats, Membership, Witness, WitnessWriter};
use crate::identity;
use crate::join::{Join, JoinSettings};
use crate::node::Node;
use crate::ops::hadoop::read::VirtualBlocks;
use crate::ops::hadoop::write::PendingChunks;
use crate::options::{CLIENT_KEY, DatanodeOptions, HTTP_KEY, PEER_KEY, Settings};
use crate::peer::{CLIENT_PORT, PEER_PORT, PeerService, Peers};
use crate::pipeline::{PipelineStore, Pipelines};
use crate::probe::ProbeService;
use crate::repair::{self, Repairer};
use crate::scanner::Scanner;
use crate::security;
use crate::service::ClientService;
use crate::short_circuit;
use crate::sweep::Sweeper;
use crate::tokens::Tokens;
use crate::volume::{Owner, VolumeMonitor, VolumeOpener, VolumeSet};

/// How long shutdown waits for running requests.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// The database of the pipelines, in the directory of the datanode's identity.
const PIPELINE_DB: &str = "pipelines.db";

/// The listen addresses of a datanode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// Container commands from clients, and chunks forwarded by datanodes.
    pub client: SocketAddr,
    /// Raft and the peer service.
    pub peer: SocketAddr,
    /// Metrics and health.
    pub http: SocketAddr,
}

/// A running datanode. Dropping it stops the datanode without a graceful shutdown.
pub struct DatanodeServer {
    node: Arc<Node>,
    addresses: Addresses,
    membership: watch::Receiver<Membership>,
    workers: Arc<Workers>,
    servers: Option<Servers>,
}

/// The running servers.
struct Servers {
    client: ServerHandle,
    peer: ServerHandle,
    http: HttpServer,
}

impl Drop for DatanodeServer {
    fn drop(&mut self) {
        self.node.shutdown.cancel();
        self.workers.shutdown_token().cancel();
    }
}

struct Listeners {
    client: Listener,
    peer: Listener,
}

impl DatanodeServer {
    /// Starts a datanode, which serves requests immediately. Requests that depend on the cluster succeed after
    /// [`wait_registered`](Self::wait_registered).
    pub fn start(options: DatanodeOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let reading = options.clone();
            let (settings, cache, opener) = blocking(move || {
                let settings = Settings::read(&reading)?;
                let cache = BlockCache::new(settings.cache_bytes);
                let opener = VolumeOpener::new(&reading, &settings, cache.clone())?;
                Ok((settings, cache, Arc::new(opener)))
            })
            .await?;
            let uuid = own_uuid(&options, &settings).await?;
            let workers = Arc::new(Workers::new(options.clock.clone()));
            let join = Arc::new(build_join(&settings, opener, &workers));
            let owner = join.await_dirs(uuid, &*options.clock).await?;
            let (transport, keeper) = security::enrol(&options, &settings, uuid).await?;
            let listeners = listen(&options, &settings, &transport).await?;
            workers.spawn(keeper);
            let node =
                build_node(&options, &settings, &cache, &workers, (uuid, &transport)).await?;
            if let Some(owner) = owner {
                join.join(&node, &owner.cluster_id, owner.c_time).await?;
            }
            start_workers(&options, &settings, &node, &workers);
            let (disk, dir) = (options.disk.clone(), settings.id_dir.clone());
            let witness = blocking(move || Ok(Arc::new(Witness::load(disk, &dir)))).await?;
            workers.spawn(WitnessWriter::new(witness.clone()));

            let membership = watch::Sender::new(Membership::default());
            let http = serve_http(&options, &settings, &node, membership.subscribe()).await?;
            let addresses = Addresses {
                client: listeners.client.address(),
                peer: listeners.peer.address(),
                http: http.address(),
            };
            let (client, peer) = serve(&node, listeners, &transport);
            tokio::spawn(short_circuit::serve(node.clone()));
            let seen = membership.subscribe();
            let heartbeats = Heartbeats {
                details: details(node.uuid, &settings, &addresses),
                node: node.clone(),
                join,
                channels: Channels::new(options.net.clone(), transport.client.clone())
                    .to(Role::Scm),
                transport,
                interval: settings.heartbeat,
                revision: options.revision,
                fill_rate_window: settings.fill_rate_window,
                full_report_interval: settings.full_report,
                replication_limit: settings.replication_limit,
                membership,
                candidates: parking_lot::Mutex::new(settings.scm.iter().cloned().collect()),
                witness,
            };
            let heartbeats = Arc::new(heartbeats);
            heartbeats.start(settings.scm);
            tracing::info!(uuid = %node.uuid, ?addresses, "datanode started");
            let servers = Some(Servers { client, peer, http });
            Ok(Self {
                node,
                addresses,
                membership: seen,
                workers,
                servers,
            })
        })
    }

    pub fn uuid(&self) -> Uuid {
        self.node.uuid
    }

    /// Returns the bound addresses, with ephemeral ports resolved.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    pub fn containers(&self) -> &Arc<ContainerSet> {
        &self.node.containers
    }

    /// Returns the failed data directories with their errors.
    pub fn volume_failures(&self) -> Vec<(std::path::PathBuf, String)> {
        self.node
            .volumes
            .get()
            .map_or_else(Vec::new, |volumes| volumes.failures())
    }

    /// Describes the pipelines that could not be reopened or have stopped.
    pub fn pipeline_failures(&self) -> Vec<String> {
        self.node.pipelines.failures()
    }

    /// Waits until an SCM has accepted this datanode, or all have rejected it.
    pub fn wait_registered(&self) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            let mut membership = self.membership.clone();
            let known = membership
                .wait_for(|m| !matches!(m, Membership::Unknown))
                .await;
            match known.as_deref() {
                Ok(Membership::Refused { scm, reason }) => Err(StartError::Refused {
                    scm: scm.clone(),
                    reason: reason.clone(),
                }),
                Ok(_) => Ok(()),
                Err(_) => Err(StartError::ShuttingDown),
            }
        })
    }

    /// Shuts down gracefully: stops accepting requests, drains running requests and makes all state durable.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let node = self.node.clone();
            node.shutdown.cancel();
            if let Some(Servers { client, peer, http }) = self.servers.take() {
                tokio::join!(
                    client.shutdown(SHUTDOWN_GRACE),
                    peer.shutdown(SHUTDOWN_GRACE),
                    http.shutdown()
                );
            }
            self.workers.shutdown().await;
            node.pipelines.shutdown().await;
            tracing::info!(uuid = %node.uuid, "datanode stopped");
        })
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let done = ozone_kv::blocking(work).await;
    done.unwrap_or(Err(StartError::ShuttingDown))
}

async fn own_uuid(options: &DatanodeOptions, settings: &Settings) -> Result<Uuid, StartError> {
    let (disk, rng) = (options.disk.clone(), options.rng.clone());
    let (dir, data) = (settings.id_dir.clone(), settings.data_dirs.clone());
    blocking(move || identity::load_or_create(&*disk, &dir, &data, &*rng)).await
}

/// Hadoop clients have no certificate. On listed networks they need no TLS either.
async fn listen(
    options: &DatanodeOptions,
    settings: &Settings,
    transport: &Transport,
) -> Result<Listeners, StartError> {
    let networks = Networks::simple(&options.config)?;
    let has_hadoop_clients =
        login::is_enabled(&options.config) || !options.config.get_list(SIMPLE_NETWORKS)?.is_empty();
    let identity = if has_hadoop_clients {
        transport
            .listener_for_anonymous()
            .map_err(|error| StartError::Listen(error.to_string()))?
    } else {
        transport.listener.clone()
    };
    let client = Listener::bind(&*options.net, settings.client_address, identity).await;
    let client = client.map_err(|error| StartError::Listen(error.hint(CLIENT_KEY)))?;
    let peer = Listener::bind(
        &*options.net,
        settings.peer_address,
        transport.listener.clone(),
    )
    .await;
    Ok(Listeners {
        client: client.with_plaintext_from(move |address| networks.contains(address)),
        peer: peer.map_err(|error| StartError::Listen(error.hint(PEER_KEY)))?,
    })
}

async fn build_node(
    options: &DatanodeOptions,
    settings: &Settings,
    cache: &BlockCache,
    workers: &Workers,
    (uuid, transport): (Uuid, &Transport),
) -> Result<Arc<Node>, StartError> {
    let (path, cache) = (settings.id_dir.join(PIPELINE_DB), cache.clone());
    let store = blocking(move || PipelineStore::open(&path, &cache)).await?;
    let host = RaftHost::new(HostConfig {
        node_id: uuid,
        connect: ChannelConnect::new(
            options.net.clone(),
            transport.client.clone(),
            Role::Datanode,
        ),
    })?;
    let (store, logs) = (Arc::new(store), settings.log_dir.clone());
    let tokens = Arc::new(Tokens::new(options.clock.clone()));
    Ok(Arc::new(Node {
        started_ms: options.clock.wall_ms(),
        traffic: Arc::default(),
        uuid,
        containers: Arc::default(),
        volumes: OnceLock::new(),
        pipelines: Pipelines::new(
            host,
            store,
            logs,
            options.disk.clone(),
            settings.max_log_lag,
            settings.max_log_bytes,
        ),
        peers: Peers::new(
            || Channels::new(options.net.clone(), transport.client.clone()).to(Role::Datanode),
            options.clock.clone(),
            tokens.clone(),
            uuid.to_string(),
        ),
        tokens,
        datanodes: Datanodes::new(
            BlockConfig {
                rack: settings.reader_rack.clone(),
                ..BlockConfig::default()
            },
            Arc::new(
                Channels::new(options.net.clone(), transport.client.clone()).to(Role::Datanode),
            ),
        ),
        hadoop_writes: PendingChunks::default(),
        virtual_blocks: VirtualBlocks::new(
            Channels::new(options.net.clone(), transport.client.clone()).to(Role::Om),
        ),
        repair_bandwidth: crate::bandwidth::RepairBandwidth::new(settings.repair_bandwidth),
        copies: tokio::sync::Semaphore::new(crate::node::CONCURRENT_COPIES),
        container_size: settings.container_size,
        clock: options.clock.clone(),
        rng: options.rng.clone(),
        heartbeat_trigger: watch::Sender::default(),
        repair_trigger: watch::Sender::default(),
        shutdown: CancellationToken::clone(workers.shutdown_token()).child_token(),
    }))
}

fn build_join(settings: &Settings, opener: Arc<VolumeOpener>, workers: &Arc<Workers>) -> Join {
    let (scan, workers, shared) = (settings.scan, workers.clone(), opener.clone());
    let on_joined = move |node: &Arc<Node>, owner: &Owner| {
        for slot in node.volumes.get().into_iter().flat_map(VolumeSet::slots) {
            workers.spawn(VolumeMonitor::new(
                node.clone(),
                slot.clone(),
                shared.clone(),
                owner.clone(),
            ));
            workers.spawn(FootprintMeter {
                node: node.clone(),
                part: Part::Volume(slot.clone()),
            });
            if let Some(scan) = scan {
                workers.spawn(Scanner::new(node.clone(), slot.clone(), scan));
            }
        }
    };
    Join::new(JoinSettings {
        opener,
        dirs: settings.data_dirs.clone(),
        tolerated: settings.tolerated,
        on_joined: Box::new(on_joined),
    })
}

fn start_workers(
    options: &DatanodeOptions,
    settings: &Settings,
    node: &Arc<Node>,
    workers: &Arc<Workers>,
) {
    workers.spawn(Repairer { node: node.clone() });
    workers.spawn(crate::peer::Prober(node.clone()));
    workers.spawn(crate::pipeline::RowExpiry::new(node.clone()));
    if settings.data_dirs.len() > 1 {
        workers.spawn(DiskBalancer::new(node.clone(), settings.balance));
    }
    workers.spawn(Sweeper { node: node.clone() });
    let logs = vec![
        settings.log_dir.clone(),
        settings.id_dir.join(PIPELINE_DB),
        settings.security_dir.clone(),
    ];
    workers.spawn(FootprintMeter {
        node: node.clone(),
        part: Part::Logs(options.disk.clone(), logs),
    });
    wake_repairer(node, workers);
}

fn wake_repairer(node: &Arc<Node>, workers: &Arc<Workers>) {
    let (mut repair_trigger, shutdown) = (node.repair_trigger.subscribe(), node.shutdown.clone());
    let workers = Arc::downgrade(workers);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = repair_trigger.changed() => if changed.is_err() { return },
            }
            let Some(workers) = workers.upgrade() else {
                return;
            };
            workers.wake(repair::NAME);
        }
    });
}

/// Roles that may send container commands: clients, datanodes that forward chunks, and OMs that pack inline data into
/// blocks.
const BLOCK_CALLERS: &[Role] = &[
    Role::Client,
    Role::Token,
    Role::Mount,
    Role::Gateway,
    Role::Recon,
    Role::Datanode,
    Role::Om,
];

fn serve(
    node: &Arc<Node>,
    listeners: Listeners,
    transport: &Transport,
) -> (ServerHandle, ServerHandle) {
    let guard = |roles| Guard::new(&transport.cluster_id, roles);
    let commands = ClientService::new(node.clone(), guard(BLOCK_CALLERS));
    let peers = DatanodePeerServiceServer::new(PeerService::new(node.clone()))
        .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
        .max_encoding_message_size(ozone_rpc::MAX_MESSAGE);
    let peers = InterceptedService::new(peers, guard(&[Role::Datanode]));
    let probes = DatanodeMonitorServiceServer::new(ProbeService(node.clone()));
    let probes = InterceptedService::new(probes, guard(&[Role::Scm]));
    let raft = node.pipelines.host().service();
    let raft = InterceptedService::new(raft, guard(&[Role::Datanode]));
    (
        listeners
            .client
            .serve(Routes::new(commands).add_service(probes)),
        listeners.peer.serve(Routes::new(peers).add_service(raft)),
    )
}

async fn serve_http(
    options: &DatanodeOptions,
    settings: &Settings,
    node: &Arc<Node>,
    membership: watch::Receiver<Membership>,
) -> Result<HttpServer, StartError> {
    let (weak, tolerated) = (Arc::downgrade(node), settings.tolerated);
    let check = health_check(move || {
        let health = weak
            .upgrade()
            .map(|node| health(&node, &membership.borrow(), tolerated));
        async move {
            health.unwrap_or(Health {
                healthy: false,
                details: serde_json::Value::Null,
            })
        }
    });
    let daemon = Monitoring {
        names: ("HddsDatanode", "StorageContainerMetrics"),
        prefix: "datanode_",
        config: options.config.clone(),
        secure: settings.security.tls,
        health: check,
    };
    let started = HttpServer::monitor(&*options.net, settings.http_address, daemon);
    started
        .await
        .map_err(|error| StartError::Listen(error.hint(HTTP_KEY)))
}

fn health(node: &Node, membership: &Membership, tolerated: u64) -> Health {
    let failures = node
        .volumes
        .get()
        .map_or_else(Vec::new, |volumes| volumes.failures());
    let registered = matches!(membership, Membership::Registered);
    let refused = match membership {
        Membership::Refused { scm, reason } => Some(format!("SCM at {scm}: {reason}")),
        Membership::Unknown | Membership::Registered => None,
    };
    let failed_pipelines = node.pipelines.failures();
    let failed: Vec<_> = failures
        .iter()
        .map(
            |(dir, cause)| serde_json::json!({ "dir": dir.display().to_string(), "reason": cause }),
        )
        .collect();
    Health {
        healthy: registered && failures.len() as u64 <= tolerated && failed_pipelines.is_empty(),
        details: serde_json::json!({
            "uuid": node.uuid.to_string(),
            "registered": registered,
            "refused": refused,
            "failedVolumes": failed,
            "containers": node.containers.list().len(),
            "pipelines": node.pipelines.count(),
            "failedPipelines": failed_pipelines,
        }),
    }
}

/// Returns the identity and addresses that this datanode advertises.
fn details(uuid: Uuid, settings: &Settings, addresses: &Addresses) -> DatanodeDetailsProto {
    let port = |name: &str, address: SocketAddr| Port {
        name: name.to_owned(),
        value: u32::from(address.port()),
    };
    let ip = addresses.client.ip();
    // A wildcard listener advertises its host name.
    let reachable = match (ip.is_unspecified(), settings.host_name.is_empty()) {
        (true, false) => settings.host_name.clone(),
        _ => ip.to_string(),
    };
    DatanodeDetailsProto {
        uuid: Some(uuid.to_string()),
        host_name: match settings.host_name.is_empty() {
            true => reachable.clone(),
            false => settings.host_name.clone(),
        },
        ip_address: reachable,
        ports: vec![
            port(CLIENT_PORT, addresses.client),
            port(PEER_PORT, addresses.peer),
            port(HTTP_PORT, addresses.http),
        ],
        network_location: Some(settings.rack.as_deref().unwrap_or(DEFAULT_RACK).to_owned()),
        ..DatanodeDetailsProto::default()
    }
}
