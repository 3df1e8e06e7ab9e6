//! The OM's listeners for clients, Raft and monitoring.

use std::net::SocketAddr;
use std::sync::Arc;

use ozone_config::{HostPort, ServiceNode};
use ozone_hadoop::{Limits, Server};
use ozone_http::{Health, HttpServer, Monitoring, health_check};
use ozone_proto::om::ozone_manager_peer_service_server::OzoneManagerPeerServiceServer;
use ozone_proto::virtual_block::virtual_block_service_server::VirtualBlockServiceServer;
use ozone_raft::{Group, LogPosition, RaftHost};
use ozone_rpc::server::{Listener, ServerHandle};
use ozone_security::guard::Guard;
use ozone_security::identity::client_name;
use ozone_security::settings::tls_enabled;
use ozone_security::tls::Transport;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::server::monitor::MonitorService;
use crate::server::transport::grpc::{OmService, PeerService};
use crate::server::transport::hadoop::{HadoopService, MapService};
use crate::server::{OmOptions, blocking};

fn start(error: impl std::fmt::Display) -> OmError {
    OmError::Start(error.to_string())
}

/// Resolves an address on a blocking thread. `key` names its config key in errors.
async fn resolve(key: &'static str, address: HostPort) -> Result<SocketAddr> {
    blocking(move || {
        let resolved = address.resolve();
        resolved.map_err(|error| OmError::Start(format!("{key}: {address}: {error}")))
    })
    .await
}

/// Binds an address without serving it yet.
pub(crate) async fn listen(
    (options, transport): (&OmOptions, &Transport),
    key: &'static str,
    address: HostPort,
) -> Result<Listener> {
    let identity = transport.listener.clone();
    let address = resolve(key, address).await?;
    let bound = Listener::bind(&*options.net, address, identity).await;
    bound.map_err(|error| OmError::Start(error.hint(key)))
}

pub(crate) fn serve_clients(
    listener: Listener,
    service: &Arc<OmService>,
    monitor: MonitorService,
    hadoop: HadoopService,
    maps: MapService,
) -> ServerHandle {
    listener
        .naming_clients(client_name)
        .also_serving(Server::new(hadoop, Limits::default()))
        .serve(
            monitor
                .into_routes()
                .add_service(ozone_rpc::unary::Server(service.clone()))
                .add_service(VirtualBlockServiceServer::new(maps)),
        )
}

/// Serves the requests of the other OMs.
pub(crate) async fn serve_raft(
    context: (&OmOptions, &Transport),
    own: &ServiceNode,
    (host, peers): (&Arc<RaftHost>, PeerService),
    guard: Guard,
) -> Result<ServerHandle> {
    let listener = listen(context, "ozone.om.ratis.port", own.ratis.clone()).await?;
    let raft = InterceptedService::new(host.service(), guard.clone());
    let peers = OzoneManagerPeerServiceServer::with_interceptor(peers, guard);
    Ok(listener.serve(Routes::new(raft).add_service(peers)))
}

/// Serves metrics and the health check.
pub(crate) async fn serve_http(
    options: &OmOptions,
    own: &ServiceNode,
    replica: &Replica,
) -> Result<HttpServer> {
    let key = "ozone.om.http-address";
    let address = options
        .config
        .get_address(&own.key(&options.config, key))
        .map_err(start)?;
    let secure = tls_enabled(&options.config).map_err(start)?;
    let address = resolve(key, address).await?;
    let group = replica.group.clone();
    let health = health_check(move || {
        let health = health(&group);
        async move { health }
    });
    let daemon = Monitoring {
        names: ("OzoneManager", "OMMetrics"),
        prefix: "om_",
        config: options.config.clone(),
        secure,
        health,
    };
    let started = HttpServer::monitor(&*options.net, address, daemon).await;
    started.map_err(|error| OmError::Start(error.hint(key)))
}

fn health(group: &Group) -> Health {
    let (leader, status) = (group.leader(), group.status());
    let index = |position: Option<LogPosition>| position.map(|position| position.index);
    let leads = group.has_quorum();
    Health {
        healthy: group.is_in_quorum() && group.has_joined() && !group.is_damaged(),
        details: serde_json::json!({
            "role": if leads { "LEADER" } else { "FOLLOWER" },
            "leader": leader.map(|peer| peer.address),
            "fault": group.fault(),
            "diverged": group.is_diverged(),
            "corruption": group.corruption(),
            "diskFull": group.is_disk_full(),
            "term": group.term(),
            "lastLog": status.last_log,
            "committed": index(status.committed),
            "applied": index(status.applied),
            "flushed": index(status.flushed),
        }),
    }
}
