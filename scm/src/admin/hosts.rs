//! The hosts and their services (docs/design/architecture.md). Their names are replicated. Reports and orders last one term.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_proto::scm::{
    AdminDone, HostInfo, HostedService, RemoveHostRequest, ServiceOrder, ServiceReport,
    ServiceState,
};
use ozone_security::summary::Summary;

use crate::authority::Revocations;
use crate::config::settings::millis;
use crate::error::ScmError;
use crate::lock::Mutex;
use crate::log::Log;
use crate::node::is_decommission;
use crate::state::machine::Store;
use crate::state::ops::hosts::{HostRecord, MAX_HOSTS};
use crate::state::ops::{Command, SetHost};
use crate::state::rows::uuid_bytes;
use crate::work::WorkQueue;

/// After this time, a silent service is down, and an order is void.
const LIFETIME: Duration = Duration::from_secs(15);
/// The longest name in DNS.
const MAX_ADDRESS: usize = 253;

/// The last report of a service, and the order for it, with their monotonic times.
#[derive(Default)]
struct Heard {
    report: ServiceReport,
    at: Duration,
    order: Option<(ServiceOrder, Duration)>,
}

impl Heard {
    fn pending(&self, now: Duration) -> Option<&ServiceOrder> {
        let (order, given) = self.order.as_ref()?;
        (order.started_ms == self.report.started_ms && now < *given + LIFETIME).then_some(order)
    }
}

#[derive(Default)]
struct Reports {
    term: Option<u64>,
    since: Duration,
    /// By host and service.
    heard: BTreeMap<String, BTreeMap<String, Heard>>,
}

impl Reports {
    fn describe(&self, host: &str, name: String, now: Duration) -> HostedService {
        let heard = self.heard.get(host).and_then(|it| it.get(&name));
        let silence = now.saturating_sub(heard.map_or(self.since, |it| it.at));
        let state = match heard {
            _ if silence >= LIFETIME => ServiceState::Down,
            Some(heard) if heard.report.ready => ServiceState::Up,
            Some(_) => ServiceState::Starting,
            None => ServiceState::Unknown,
        };
        HostedService {
            name,
            state: state.into(),
            silent_ms: millis(silence),
            report: heard.map(|it| it.report.clone()),
        }
    }
}

/// Records, lists and removes hosts, and relays orders to their services.
pub(crate) struct Hosts {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    work_queue: Arc<WorkQueue>,
    revocations: Arc<Revocations>,
    reports: Mutex<Reports>,
}

impl Hosts {
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        work_queue: &Arc<WorkQueue>,
        revocations: &Arc<Revocations>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            work_queue: work_queue.clone(),
            revocations: revocations.clone(),
            reports: Mutex::default(),
        })
    }

    /// Calls `work` with the reports of this term, and the monotonic time.
    fn with_reports<T>(&self, work: impl FnOnce(&mut Reports, Duration) -> T) -> T {
        let (term, now) = (self.log.serving_term(), self.clock.monotonic());
        let mut reports = self.reports.lock();
        if reports.term != term {
            *reports = Reports {
                term,
                since: now,
                heard: BTreeMap::new(),
            };
        }
        work(&mut reports, now)
    }

    /// Keeps the report of `sender`, and returns the order for it.
    pub(crate) async fn hear(
        &self,
        report: ServiceReport,
        sender: &Summary,
    ) -> Option<ServiceOrder> {
        // TLS refuses a removed host only a moment later.
        self.revocations.check_not_revoked(sender).ok()?;
        let (address, service) = (report.host.clone(), report.service.clone());
        let is_due = {
            let model = self.store.model();
            let hosts = &model.services().hosts;
            hosts.get(&address).map_or(hosts.len() < MAX_HOSTS, |it| {
                !it.services.contains(&service)
            })
        };
        let order = self.with_reports(|reports, now| {
            if reports.heard.len() >= MAX_HOSTS && !reports.heard.contains_key(&address) {
                return None;
            }
            let host = reports.heard.entry(address.clone()).or_default();
            let heard = host.entry(service.clone()).or_default();
            (heard.report, heard.at) = (report, now);
            heard.pending(now).cloned()
        });
        if is_due {
            let set = SetHost {
                address,
                added: Some(HostRecord {
                    services: vec![service],
                    removing: false,
                }),
                ..SetHost::default()
            };
            if let Err(error) = self.log.propose(Command::SetHost(set)).await {
                tracing::debug!(%error, "cannot record a service before its next report");
            }
        }
        order
    }

    /// Returns the services that are on record or have reported, without the UUIDs of datanodes.
    pub(crate) fn list(&self) -> Vec<HostInfo> {
        let mut hosts = self.store.model().services().hosts.clone();
        self.with_reports(|reports, now| {
            for (address, heard) in &reports.heard {
                let services = &mut hosts.entry(address.clone()).or_default().services;
                services.retain(|it| !heard.contains_key(it));
                services.extend(heard.keys().cloned());
            }
            let describe = |(address, record): (String, HostRecord)| {
                let names = record.services.into_iter();
                let services = names
                    .map(|it| reports.describe(&address, it, now))
                    .collect();
                HostInfo {
                    address,
                    services,
                    datanodes: Vec::new(),
                    removing: record.removing,
                }
            };
            hosts.into_iter().map(describe).collect()
        })
    }

    /// The caller repeats an order until a report shows its effect.
    pub(crate) fn order(&self, order: &ServiceOrder) -> Result<AdminDone, ScmError> {
        self.with_reports(|reports, now| {
            if order.restart {
                let all = reports.heard.values().flat_map(BTreeMap::values);
                let mut pending = all.filter_map(|it| it.pending(now));
                if let Some(other) = pending.find(|it| it.restart && it.host != order.host) {
                    return Err(ScmError::Refused(format!(
                        "another command restarts {}: wait for its end",
                        other.host
                    )));
                }
            }
            let host = reports.heard.get_mut(&order.host);
            if let Some(heard) = host.and_then(|it| it.get_mut(&order.service)) {
                heard.order = Some((order.clone(), now));
            }
            Ok(AdminDone {})
        })
    }

    /// Gives up the datanodes of a host. The record goes last, so that an interrupted removal stays visible.
    pub(crate) async fn remove(&self, request: &RemoveHostRequest) -> Result<AdminDone, ScmError> {
        let address = &request.host;
        if address.is_empty() || address.len() > MAX_ADDRESS {
            return Err(ScmError::BadRequest(
                "name a host of `ozone host list`".to_owned(),
            ));
        }
        if !request.service.is_empty() {
            return self.remove_service(address, &request.service).await;
        }
        let removed_datanodes = self.leaving_datanodes(address)?;
        if request.finish {
            self.revocations.revoke_removed_host(address).await?;
        }
        let removing = HostRecord {
            services: Vec::new(),
            removing: true,
        };
        let set = SetHost {
            address: address.clone(),
            added: (!request.finish).then_some(removing),
            removed_datanodes,
            dropped_service: None,
        };
        self.log.propose(Command::SetHost(set)).await?;
        if request.finish {
            self.with_reports(|reports, _| reports.heard.remove(address));
        }
        self.work_queue.request_replication_sweep();
        self.work_queue.wait_for_pass().await;
        Ok(AdminDone {})
    }

    /// A service that still runs returns with its next report.
    async fn remove_service(&self, address: &str, service: &str) -> Result<AdminDone, ScmError> {
        if !matches!(service, "s3g" | "recon") {
            return Err(ScmError::BadRequest(
                "name the service s3g or recon: a server leaves by its decommission".to_owned(),
            ));
        }
        let set = SetHost {
            address: address.to_owned(),
            dropped_service: Some(service.to_owned()),
            ..SetHost::default()
        };
        self.log.propose(Command::SetHost(set)).await?;
        self.with_reports(|reports, _| {
            if let Some(host) = reports.heard.get_mut(address) {
                host.remove(service);
            }
            reports.heard.retain(|_, host| !host.is_empty());
        });
        Ok(AdminDone {})
    }

    fn leaving_datanodes(&self, address: &str) -> Result<Vec<Vec<u8>>, ScmError> {
        let (model, mut ids) = (self.store.model(), Vec::new());
        for node in model.datanodes() {
            if node.details.host_name != address && node.details.ip_address != address {
                continue;
            }
            if !is_decommission(node.state()) {
                return Err(ScmError::Refused(format!(
                    "{address} still has a datanode: run `ozone admin datanode decommission {}`",
                    node.id
                )));
            }
            ids.push(uuid_bytes(node.id));
        }
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_reaches_neither_a_later_process_nor_one_that_was_cut_off() {
        let mut heard = Heard {
            order: Some((ServiceOrder::default(), Duration::ZERO)),
            ..Heard::default()
        };
        assert!(heard.pending(LIFETIME / 2).is_some());
        assert!(heard.pending(LIFETIME).is_none());
        heard.report.started_ms = 1;
        assert!(heard.pending(LIFETIME / 2).is_none());
    }

    #[test]
    fn a_new_leader_waits_before_it_misses_a_service() {
        let state = |now| {
            Reports::default()
                .describe("a", "s3g".to_owned(), now)
                .state()
        };
        assert_eq!(state(LIFETIME / 2), ServiceState::Unknown);
        assert_eq!(state(LIFETIME), ServiceState::Down);
    }
}
