//! The work that a step causes.

use std::time::Instant;

use ozone_tests::metrics::values_in;

use crate::site::{CLIENTS, EDGE, MANAGERS, Site, address};

/// Requests that an idle site makes too.
const PERIODIC: [&str; 2] = ["KeepAlive", "RenewLeases"];

/// The counters of a site at one moment.
pub(crate) struct Cost {
    time: Instant,
    /// The requests and the log fsyncs of each OM that answers.
    oms: [Option<[u64; 2]>; 3],
    /// Sent and received by both clients.
    bytes: u64,
}

impl Cost {
    pub(crate) const HEADER: &str = "seconds  OM requests  log fsyncs  KiB of clients";

    pub(crate) fn read(site: &Site) -> Self {
        let counters = |host| {
            let fetch = format!("curl -sf --max-time 10 {}:9874/prom", address(host));
            let page = site.hosts.attempt(EDGE, &fetch).ok()?;
            let sum = |name, labels: &[String]| -> u64 {
                let values = values_in(&page, name, labels);
                values.iter().map(|it| it.parse::<u64>().unwrap()).sum()
            };
            let periodic = PERIODIC.map(|op| sum("om_requests_total", &[format!("op=\"{op}\"")]));
            let requests = sum("om_requests_total", &[]) - periodic.iter().sum::<u64>();
            Some([requests, sum("raft_log_fsyncs_total", &[])])
        };
        let traffic = CLIENTS.map(|host| site.hosts.network().traffic(host));
        Self {
            time: Instant::now(),
            oms: MANAGERS.map(counters),
            bytes: traffic.iter().sum(),
        }
    }

    /// Returns the columns under [`Self::HEADER`]. Each OM writes the same log, so the fsyncs are those of the busiest.
    pub(crate) fn since(&self, earlier: &Self) -> String {
        let growth = |counter: usize| {
            let pairs = self.oms.into_iter().zip(earlier.oms);
            // A restart resets the counters.
            pairs.filter_map(move |(now, then)| now?[counter].checked_sub(then?[counter]))
        };
        format!(
            "{:7}{:13}{:12}{:16}",
            (self.time - earlier.time).as_secs(),
            growth(0).sum::<u64>(),
            growth(1).max().unwrap_or(0),
            (self.bytes - earlier.bytes) >> 10,
        )
    }
}
