//! `DiscoveryService`: the hosts of the SCMs and the OMs.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::config::HostPort;
use ozone_proto::scm::discovery_service_server::DiscoveryService;
use ozone_proto::scm::{GetMembersRequest, GetMembersResponse};
use ozone_security::identity::Role;
use tonic::{Request, Response, Status};

use super::{require, status};
use crate::config::storage_dirs::Identity;
use crate::lock::Mutex;
use crate::log::Log;

/// Age at which a report of the OMs is void: another SCM may have led since.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
const CALLERS: &[Role] = &[
    Role::Om,
    Role::Datanode,
    Role::Client,
    Role::Join,
    Role::Mount,
    Role::Gateway,
    Role::Recon,
];

pub(crate) struct Discovery {
    identity: Arc<Identity>,
    clock: Arc<dyn Clock>,
    log: Arc<Log>,
    /// The hosts of the OMs, and the monotonic time at which their leader reported them.
    oms: Mutex<(Vec<String>, Duration)>,
}

impl Discovery {
    pub(crate) fn new(identity: &Arc<Identity>, clock: &Arc<dyn Clock>, log: &Arc<Log>) -> Self {
        Self {
            identity: identity.clone(),
            clock: clock.clone(),
            log: log.clone(),
            oms: Mutex::default(),
        }
    }
}

#[tonic::async_trait]
impl DiscoveryService for Discovery {
    async fn get_members(
        &self,
        request: Request<GetMembersRequest>,
    ) -> Result<Response<GetMembersResponse>, Status> {
        let is_report = !request.get_ref().oms.is_empty();
        let roles = if is_report { &[Role::Om][..] } else { CALLERS };
        require(&request, &self.identity, roles)?;
        self.log
            .require_leader()
            .map_err(|error| status(&self.log, &error))?;
        let now = self.clock.monotonic();
        if is_report {
            *self.oms.lock() = (request.into_inner().oms, now);
        }
        let (oms, reported) = self.oms.lock().clone();
        let is_recent = now.saturating_sub(reported) < REPORT_LIFETIME;
        let members = self.log.group().members().into_iter();
        let addresses = members.filter_map(|it| it.info.client_address.parse::<HostPort>().ok());
        Ok(Response::new(GetMembersResponse {
            scms: addresses.map(|address| address.host).collect(),
            oms: if is_recent { oms } else { Vec::new() },
            now_ms: self.clock.wall_ms(),
        }))
    }
}
