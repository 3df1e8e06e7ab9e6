//! `DiscoveryService`: the hosts of the SCMs and the OMs, the settings, and the reports of services.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_config::HostPort;
use ozone_proto::scm::discovery_service_server::DiscoveryService;
use ozone_proto::scm::{GetMembersRequest, GetMembersResponse, ServiceReport};
use ozone_rpc::server::PeerInfo;
use ozone_security::hosts::{canonical, certified_hosts};
use ozone_security::identity::Role;
use ozone_security::summary::Summary;
use prost::Message;
use tonic::{Request, Response, Status};

use super::{require, status};
use crate::admin::{Hosts, SettingsAdmin};
use crate::config::storage_dirs::Identity;
use crate::lock::Mutex;
use crate::log::Log;

/// Age at which a report of the OMs is void: another SCM may have led since.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
/// In bytes.
const MAX_REPORT: usize = 64 << 10;
const CALLERS: &[Role] = &[
    Role::Scm,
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
    hosts: Arc<Hosts>,
    settings: SettingsAdmin,
    /// The hosts of the OMs, and the monotonic time at which their leader reported them.
    oms: Mutex<(Vec<String>, Duration)>,
}

impl Discovery {
    pub(crate) fn new(
        identity: &Arc<Identity>,
        clock: &Arc<dyn Clock>,
        log: &Arc<Log>,
        hosts: &Arc<Hosts>,
        settings: SettingsAdmin,
    ) -> Self {
        Self {
            identity: identity.clone(),
            clock: clock.clone(),
            log: log.clone(),
            hosts: hosts.clone(),
            settings,
            oms: Mutex::default(),
        }
    }
}

/// Returns the report in a request and its sender, unless it is about another service or another host.
fn own_report(request: &Request<GetMembersRequest>) -> Option<(ServiceReport, Summary)> {
    let report = request.get_ref().report.as_ref()?;
    let peer = request.extensions().get::<PeerInfo>()?;
    let certificate = peer.certificates.as_ref()?.first()?;
    let sender = Summary::of(certificate).ok()?;
    let hosts = certified_hosts(certificate).ok()?;
    Some((admit(report, sender.subject.role, &hosts)?, sender))
}

/// Returns `report` if a certificate of `role` for `hosts` covers it. The host gets its canonical spelling, so that one
/// certificate cannot fill the record with the spellings of an IPv6 address.
fn admit(report: &ServiceReport, role: Role, hosts: &BTreeSet<String>) -> Option<ServiceReport> {
    let service = match role {
        Role::Scm => "scm",
        Role::Om => "om",
        Role::Datanode => "datanode",
        Role::Gateway => "s3g",
        Role::Recon => "recon",
        _ => return None,
    };
    let host = canonical(&report.host);
    // An SCM can certify any name itself.
    let is_there = role == Role::Scm || hosts.contains(&host);
    (is_there && report.service == service && report.encoded_len() <= MAX_REPORT).then(|| {
        ServiceReport {
            host,
            ..report.clone()
        }
    })
}

#[ozone_macros::boxed_async]
impl DiscoveryService for Discovery {
    async fn get_members(
        &self,
        request: Request<GetMembersRequest>,
    ) -> Result<Response<GetMembersResponse>, Status> {
        let is_report = !request.get_ref().oms.is_empty();
        let roles = if is_report { &[Role::Om][..] } else { CALLERS };
        let caller = require(&request, &self.identity, roles)?;
        self.log
            .require_leader()
            .map_err(|error| status(&self.log, &error))?;
        let order = match own_report(&request) {
            Some((report, sender)) => self.hosts.hear(report, &sender).await,
            None => None,
        };
        let is_host = caller.is_none_or(|it| it.role != Role::Client);
        let settings = self.settings.values().await.filter(|_| is_host);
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
            order,
            settings,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_the_certified_service_and_host_in_one_spelling() {
        let hosts = BTreeSet::from(["fd00::a".to_owned()]);
        let admitted = |host: &str, role| {
            let report = ServiceReport {
                host: host.to_owned(),
                service: "s3g".to_owned(),
                ..ServiceReport::default()
            };
            admit(&report, role, &hosts).map(|it| it.host)
        };
        assert_eq!(
            admitted("FD00:0::0A", Role::Gateway).as_deref(),
            Some("fd00::a")
        );
        assert_eq!(admitted("fd00::b", Role::Gateway), None);
        assert_eq!(admitted("fd00::a", Role::Datanode), None);
    }
}
