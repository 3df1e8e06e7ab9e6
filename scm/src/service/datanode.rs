//! `ScmDatanodeService`: registrations and heartbeats.

use std::sync::Arc;

use ozone_proto::scm::scm_datanode_service_server::ScmDatanodeService;
use ozone_proto::scm::{HeartbeatRequest, HeartbeatResponse, RegisterRequest, RegisterResponse};
use ozone_security::identity::Role;
use ozone_telemetry::metric;
use tonic::{Request, Response, Status};

use super::{require, status};
use crate::config::storage_dirs::Identity;
use crate::heartbeat::Heartbeats;
use crate::log::Log;

/// Serves the datanodes.
pub(crate) struct DatanodeService {
    identity: Arc<Identity>,
    log: Arc<Log>,
    heartbeats: Arc<Heartbeats>,
}

#[ozone_macros::boxed_async]
impl ScmDatanodeService for DatanodeService {
    async fn register(
        &self,
        request: Request<RegisterRequest>,
    ) -> Result<Response<RegisterResponse>, Status> {
        let claimed = request
            .get_ref()
            .datanode
            .as_ref()
            .and_then(|d| d.uuid.clone());
        self.admit(&request, claimed.unwrap_or_default())?;
        let response = self.heartbeats.register(request.into_inner()).await;
        response
            .map(Response::new)
            .map_err(|error| status(&self.log, &error))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        self.admit(&request, request.get_ref().datanode_uuid.clone())?;
        metrics::counter!(metric::SCM_HEARTBEATS).increment(1);
        let response = self.heartbeats.heartbeat(request.into_inner()).await;
        response
            .map(Response::new)
            .map_err(|error| status(&self.log, &error))
    }
}

impl DatanodeService {
    pub(crate) fn new(
        identity: &Arc<Identity>,
        log: &Arc<Log>,
        heartbeats: &Arc<Heartbeats>,
    ) -> Self {
        Self {
            identity: identity.clone(),
            log: log.clone(),
            heartbeats: heartbeats.clone(),
        }
    }

    /// Checks that the caller's certificate matches the datanode id in the request.
    fn admit<T>(&self, request: &Request<T>, claimed: String) -> Result<(), Status> {
        match require(request, &self.identity, &[Role::Datanode])? {
            Some(caller) if caller.id != claimed => Err(Status::permission_denied(format!(
                "{caller} may not report as datanode {claimed}"
            ))),
            _ => Ok(()),
        }
    }
}
