//! The work that a step causes.

use std::fmt;
use std::time::Instant;

use ozone_tests::metrics::values_in;

use crate::site::{CLIENTS, EDGE, MANAGERS, Site, address};

/// Requests that an idle site makes too.
const PERIODIC: [&str; 2] = ["KeepAlive", "RenewLeases"];

/// The counters of a site at one moment.
pub(crate) struct Cost {
    time: Instant,
    /// The requests, the log fsyncs and the cache resets of each OM that answers.
    oms: [Option<[u64; 3]>; 3],
    /// Sent and received by both clients.
    bytes: u64,
}

impl Cost {
    pub(crate) const HEADER: &str =
        "seconds  OM requests  log fsyncs  KiB of clients  cache resets";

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
            let [fsyncs, resets] =
                ["raft_log_fsyncs_total", "om_cache_resets_total"].map(|name| sum(name, &[]));
            Some([requests, fsyncs, resets])
        };
        let traffic = CLIENTS.map(|host| site.hosts.network().traffic(host));
        Self {
            time: Instant::now(),
            oms: MANAGERS.map(counters),
            bytes: traffic.iter().sum(),
        }
    }

    /// Each OM writes the same log, so the fsyncs are those of the busiest.
    pub(crate) fn since(&self, earlier: &Self) -> Work {
        let growth = |counter: usize| {
            let pairs = self.oms.into_iter().zip(earlier.oms);
            // A restart resets the counters.
            pairs.filter_map(move |(now, then)| now?[counter].checked_sub(then?[counter]))
        };
        Work {
            seconds: (self.time - earlier.time).as_secs(),
            requests: growth(0).sum(),
            fsyncs: growth(1).max().unwrap_or(0),
            kib: (self.bytes - earlier.bytes) >> 10,
            resets: growth(2).sum(),
        }
    }
}

/// The growth of the counters during one step. It prints as the columns under [`Cost::HEADER`].
#[derive(Default)]
pub(crate) struct Work {
    seconds: u64,
    pub(crate) requests: u64,
    fsyncs: u64,
    pub(crate) kib: u64,
    pub(crate) resets: u64,
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, requests, fsyncs) = (self.seconds, self.requests, self.fsyncs);
        write!(
            f,
            "{seconds:7}{requests:13}{fsyncs:12}{:16}{:14}",
            self.kib, self.resets
        )
    }
}
