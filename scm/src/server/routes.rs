//! Builds the gRPC services.

use std::sync::Arc;

use ozone_proto::hdds::block::scm_block_location_protocol_service_server::ScmBlockLocationProtocolServiceServer;
use ozone_proto::scm::discovery_service_server::DiscoveryServiceServer;
use ozone_proto::scm::scm_admin_service_server::ScmAdminServiceServer;
use ozone_proto::scm::scm_datanode_service_server::ScmDatanodeServiceServer;
use ozone_proto::scm::scm_peer_service_server::ScmPeerServiceServer;
use ozone_proto::scm::scm_security_service_server::ScmSecurityServiceServer;
use ozone_raft::Directories;
use ozone_rpc::MAX_MESSAGE;
use ozone_telemetry::audit::AuditLog;
use tonic::service::Routes;

use super::assembly::{Base, Ca, Storage};
use crate::admin::{
    Catalog, ContainerAdmin, DatanodeAdmin, Hosts, Membership, Reporter, SettingsAdmin,
};
use crate::heartbeat::Heartbeats;
use crate::service::admin::AdminService;
use crate::service::block::BlockService;
use crate::service::datanode::DatanodeService;
use crate::service::discovery::Discovery;
use crate::service::security::SecurityService;

/// Returns all services. Every listener serves all of them, because authorization depends on the caller's identity and
/// not on the port.
pub(super) fn routes(
    base: &Base,
    ca: &Ca,
    storage: &Storage,
    directories: Directories,
    audit: Option<AuditLog>,
) -> Routes {
    let heartbeats = Heartbeats::new(
        &base.identity,
        &base.settings,
        &base.clock,
        &base.store,
        &base.log,
        &base.nodes,
        &base.invitations,
        &base.replicas,
        &base.reports,
        &base.work_queue,
        &base.cluster,
        &storage.epochs,
        &storage.changes,
        &storage.deletions,
        &storage.allocator,
    );
    let block = ScmBlockLocationProtocolServiceServer::new(BlockService::new(
        &base.identity,
        &base.clock,
        &base.store,
        &base.log,
        &base.nodes,
        &base.invitations,
        &base.replicas,
        &base.cluster,
        &storage.epochs,
        &storage.safemode,
        &storage.deletions,
        &storage.allocator,
    ));
    let datanode =
        ScmDatanodeServiceServer::new(DatanodeService::new(&base.identity, &base.log, &heartbeats));
    let security = Arc::new(SecurityService::new(
        &base.identity,
        &base.clock,
        &base.rng,
        &base.transport,
        &base.channels,
        &base.store,
        &base.log,
        &ca.authorities,
        &ca.revocations,
        &ca.issuer,
        &ca.tokens,
        audit.clone(),
    ));
    let hosts = Hosts::new(
        &base.clock,
        &base.store,
        &base.log,
        &base.work_queue,
        &ca.revocations,
    );
    let discovery = Discovery::new(
        &base.identity,
        &base.clock,
        &base.log,
        &hosts,
        settings_admin(base),
    );
    let admin = Arc::new(admin_service(base, ca, storage, &hosts, directories, audit));
    let routes = Routes::new(block.max_decoding_message_size(MAX_MESSAGE));
    ozone_backup::serve(routes, base.backups.clone(), admin.clone())
        .add_service(DiscoveryServiceServer::new(discovery))
        .add_service(datanode.max_decoding_message_size(MAX_MESSAGE))
        .add_service(ScmAdminServiceServer::from_arc(admin))
        .add_service(ScmPeerServiceServer::from_arc(security.clone()))
        .add_service(ScmSecurityServiceServer::from_arc(security))
}

fn settings_admin(base: &Base) -> SettingsAdmin {
    SettingsAdmin::new(&base.settings, &base.clock, &base.store, &base.log)
}

fn admin_service(
    base: &Base,
    ca: &Ca,
    storage: &Storage,
    hosts: &Arc<Hosts>,
    directories: Directories,
    audit: Option<AuditLog>,
) -> AdminService {
    let catalog = Catalog::new(
        &base.clock,
        &base.store,
        &base.nodes,
        &base.replicas,
        &base.reports,
        &base.cluster,
        &storage.triage,
        &storage.surveys,
        &storage.allocator,
    );
    let containers = ContainerAdmin::new(
        &base.settings,
        &base.clock,
        &base.store,
        &base.log,
        &base.replicas,
        &base.work_queue,
        &base.cluster,
        &base.planner,
        &storage.safemode,
        &storage.changes,
        &storage.allocator,
        &catalog,
    );
    let datanodes = DatanodeAdmin::new(
        &base.clock,
        &base.store,
        &base.log,
        &base.nodes,
        &base.replicas,
        &base.work_queue,
        &base.cluster,
        &storage.triage,
        &storage.drains,
        &storage.surveys,
    );
    let membership = Membership::new(&base.rng, &base.log, &base.nodes);
    let reporter = Reporter::new(
        &base.identity,
        &base.settings,
        &base.clock,
        &base.transport,
        &base.backups,
        &base.store,
        &base.log,
        &base.nodes,
        &base.replicas,
        &base.cluster,
        &storage.epochs,
        &storage.safemode,
        &storage.triage,
        &storage.balancer,
        &catalog,
        &datanodes,
        directories,
    );
    AdminService::new(
        &base.identity,
        &base.log,
        &ca.records,
        &ca.revocations,
        &ca.rotation,
        &storage.safemode,
        &storage.deletions,
        &storage.surveys,
        &storage.balancer,
        &catalog,
        &containers,
        &datanodes,
        &membership,
        hosts,
        &reporter,
        settings_admin(base),
        audit,
    )
}
