//! A running datanode: listeners, heartbeats and background work.

mod assembly;
mod health;
mod security;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_common::worker::Workers;
use ozone_config::topology::DEFAULT_RACK;
use ozone_http::HttpServer;
use ozone_kv::BlockCache;
use ozone_proto::address::HTTP_PORT;
use ozone_proto::hdds::{DatanodeDetailsProto, Port};
use ozone_rpc::server::{Listener, ServerHandle};
use ozone_security::login;
use ozone_security::networks::{Networks, SIMPLE_NETWORKS};
use ozone_security::tls::Transport;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::assembly::Assembly;
use self::health::serve_http;
use crate::container::ContainerSet;
use crate::error::StartError;
use crate::heartbeat::{Heartbeats, Membership, Witness, WitnessWriter};
use crate::identity;
use crate::join::DataDirs;
use crate::options::{CLIENT_KEY, DatanodeOptions, PEER_KEY, Settings};
use crate::peer::{CLIENT_PORT, PEER_PORT};
use crate::pipeline::Pipelines;
use crate::storage::Storage;
use crate::volume::VolumeOpener;

/// How long shutdown waits for running requests.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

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
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    shutdown: CancellationToken,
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
        self.shutdown.cancel();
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
            let dirs = Arc::new(DataDirs::new(
                opener.clone(),
                settings.data_dirs.clone(),
                settings.tolerated,
            ));
            let owner = dirs.await_dirs(uuid, &*options.clock).await?;
            let (transport, keeper) = security::enrol(&options, &settings, uuid).await?;
            let listeners = listen(&options, &settings, &transport).await?;
            workers.spawn(keeper);
            let parts = Assembly::new(
                &options,
                &settings,
                &transport,
                workers.clone(),
                cache,
                uuid,
            )
            .await?;
            let join = parts.build_join(dirs, opener);
            if let Some(owner) = owner {
                join.join(&owner.cluster_id, owner.c_time).await?;
            }
            parts.start_workers();
            let (disk, dir) = (options.disk.clone(), settings.id_dir.clone());
            let witness = blocking(move || Ok(Arc::new(Witness::load(disk, &dir)))).await?;
            workers.spawn(WitnessWriter::new(witness.clone()));

            let membership = watch::Sender::new(Membership::default());
            let http = serve_http(
                &options,
                &settings,
                &parts.storage,
                &parts.pipelines,
                membership.subscribe(),
            )
            .await?;
            let addresses = Addresses {
                client: listeners.client.address(),
                peer: listeners.peer.address(),
                http: http.address(),
            };
            let (client, peer) = parts.serve(listeners);
            parts.serve_short_circuit();
            let seen = membership.subscribe();
            let heartbeats = Heartbeats::new(
                parts.heartbeat_parts(join, witness),
                &settings,
                details(uuid, &settings, &addresses),
                membership,
            );
            heartbeats.start(settings.scm.clone());
            tracing::info!(%uuid, ?addresses, "datanode started");
            let servers = Some(Servers { client, peer, http });
            Ok(Self {
                storage: parts.storage,
                pipelines: parts.pipelines,
                shutdown: parts.shutdown,
                addresses,
                membership: seen,
                workers,
                servers,
            })
        })
    }

    pub fn uuid(&self) -> Uuid {
        self.storage.datanode()
    }

    /// Returns the bound addresses, with ephemeral ports resolved.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    pub fn containers(&self) -> &Arc<ContainerSet> {
        self.storage.containers()
    }

    /// Returns the failed data directories with their errors.
    pub fn volume_failures(&self) -> Vec<(std::path::PathBuf, String)> {
        self.storage.volume_failures()
    }

    /// Describes the pipelines that could not be reopened or have stopped.
    pub fn pipeline_failures(&self) -> Vec<String> {
        self.pipelines.failures()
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
            self.shutdown.cancel();
            if let Some(Servers { client, peer, http }) = self.servers.take() {
                tokio::join!(
                    client.shutdown(SHUTDOWN_GRACE),
                    peer.shutdown(SHUTDOWN_GRACE),
                    http.shutdown()
                );
            }
            self.workers.shutdown().await;
            self.pipelines.shutdown().await;
            tracing::info!(uuid = %self.storage.datanode(), "datanode stopped");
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
