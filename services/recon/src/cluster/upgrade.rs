//! The progress of an upgrade (docs/operations/upgrades.md).

use ozone_proto::monitor::ServerReport;
use serde::Serialize;

use super::{Observation, Service};

const RELEASE: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum UpgradeState {
    /// Finalization has obstacles.
    InProgress,
    FinalizationRequired,
    Finalized,
}

/// The release of one server; `None` if it does not answer.
#[derive(Debug, Serialize)]
pub struct ServerRelease {
    pub name: String,
    pub release: Option<String>,
}

/// The layouts of a service, according to its leader.
#[derive(Debug, Serialize)]
pub struct ServiceLayout {
    pub service: Service,
    pub finalized: u32,
    pub supported: u32,
}

impl ServiceLayout {
    pub fn is_pending(&self) -> bool {
        self.finalized < self.supported
    }
}

/// How far a cluster is on its way to the release of this program.
#[derive(Debug, Serialize)]
pub struct Upgrade {
    pub state: UpgradeState,
    pub servers: Vec<ServerRelease>,
    /// Without the services whose leader is missing.
    pub layouts: Vec<ServiceLayout>,
    /// Each has its remedy.
    pub obstacles: Vec<String>,
}

impl Upgrade {
    pub fn of(seen: &Observation) -> Self {
        let release = |name: String, report: Option<&ServerReport>| ServerRelease {
            name,
            release: report.map(|it| it.version.clone()),
        };
        let members = seen.members().map(|member| {
            let report = member.report.as_ref().ok();
            release(member.to_string(), report.and_then(|it| it.server.as_ref()))
        });
        let mut servers: Vec<_> = members.collect();
        // A dead datanode is no obstacle: SCM checks its release when it returns.
        let silent = servers.iter().filter(|it| it.release.is_none());
        let mut obstacles: Vec<_> = silent
            .map(|it| format!("{} does not answer: start or decommission it", it.name))
            .collect();
        servers.extend(seen.datanodes().map(|node| {
            let report = node.0.report.as_ref().filter(|_| !node.is_dead());
            release(node.to_string(), report.and_then(|it| it.server.as_ref()))
        }));
        let others = servers.iter().filter_map(|it| {
            let other = it.release.as_ref().filter(|it| *it != RELEASE)?;
            Some(format!(
                "{} runs {other}: restart it with {RELEASE}",
                it.name
            ))
        });
        let others: Vec<_> = others.collect();
        let mut is_finalized = others.is_empty();
        obstacles.extend(others);
        let mut layouts = Vec::new();
        for service in [Service::Scm, Service::Om] {
            match seen.leader(service).and_then(|it| it.report.as_ref().ok()) {
                None => {
                    is_finalized = false;
                    obstacles.push(format!("no {service} leads: see `ozone doctor`"));
                }
                Some(report) => layouts.push(ServiceLayout {
                    service,
                    finalized: report.finalized_layout,
                    supported: report.software_layout,
                }),
            }
        }
        let state = if is_finalized && !layouts.iter().any(ServiceLayout::is_pending) {
            obstacles.clear();
            UpgradeState::Finalized
        } else if obstacles.is_empty() {
            UpgradeState::FinalizationRequired
        } else {
            UpgradeState::InProgress
        };
        Self {
            state,
            servers,
            layouts,
            obstacles,
        }
    }
}
