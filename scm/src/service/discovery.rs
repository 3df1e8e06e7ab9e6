//! `DiscoveryService`: the hosts of the SCMs and the OMs.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::config::HostPort;
use ozone_proto::scm::discovery_service_server::DiscoveryService;
use ozone_proto::scm::{GetMembersRequest, GetMembersResponse};
use ozone_security::identity::Role;
use tonic::{Request, Response, Status};

use super::status;
use crate::lock::Mutex;
use crate::scm::Scm;
use crate::transport::require;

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
    scm: Arc<Scm>,
    /// The hosts of the OMs, and the monotonic time at which their leader reported them.
    oms: Mutex<(Vec<String>, Duration)>,
}

impl Discovery {
    pub(crate) fn new(scm: Arc<Scm>) -> Self {
        let oms = Mutex::default();
        Self { scm, oms }
    }
}

#[tonic::async_trait]
impl DiscoveryService for Discovery {
    async fn get_members(
        &self,
        request: Request<GetMembersRequest>,
    ) -> Result<Response<GetMembersResponse>, Status> {
        let scm = &self.scm;
        let is_report = !request.get_ref().oms.is_empty();
        let roles = if is_report { &[Role::Om][..] } else { CALLERS };
        require(&request, &scm.identity, roles)?;
        scm.log
            .require_leader()
            .map_err(|error| status(scm, &error))?;
        let now = scm.clock.monotonic();
        if is_report {
            *self.oms.lock() = (request.into_inner().oms, now);
        }
        let (oms, reported) = self.oms.lock().clone();
        let is_recent = now.saturating_sub(reported) < REPORT_LIFETIME;
        let members = scm.log.group().members().into_iter();
        let addresses = members.filter_map(|it| it.info.client_address.parse::<HostPort>().ok());
        Ok(Response::new(GetMembersResponse {
            scms: addresses.map(|address| address.host).collect(),
            oms: if is_recent { oms } else { Vec::new() },
            now_ms: scm.clock.wall_ms(),
        }))
    }
}
