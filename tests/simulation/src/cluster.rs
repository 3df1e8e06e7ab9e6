//! The servers of a run.

use std::path::Path;

use ozone_config::Config;

use crate::hosts::{DATANODES, GATEWAY, Host, OMS, SCMS};
use crate::plan::{Feature, Plan};
use crate::server::Server;

pub(crate) struct Cluster {
    pub(crate) scms: Vec<Server>,
    pub(crate) oms: Vec<Server>,
    pub(crate) datanodes: Vec<Server>,
    /// Empty without the workload of S3.
    pub(crate) gateways: Vec<Server>,
}

impl Cluster {
    /// Starts all servers at once, with their files below `dir`, and waits for none.
    pub(crate) fn start(plan: &Plan, site: &Config, dir: &Path) -> Self {
        let start = |host: &Host| {
            let mut server = Server::new(*host, plan, site, dir);
            server.start();
            server
        };
        let gateway = plan.has(Feature::Gateway).then_some(GATEWAY);
        Self {
            scms: SCMS.iter().map(start).collect(),
            oms: OMS.iter().map(start).collect(),
            datanodes: DATANODES[..plan.datanodes].iter().map(start).collect(),
            gateways: gateway.iter().map(start).collect(),
        }
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &Server> {
        [&self.scms, &self.oms, &self.datanodes, &self.gateways]
            .into_iter()
            .flatten()
    }
}
