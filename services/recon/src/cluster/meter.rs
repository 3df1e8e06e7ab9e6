//! Rates from the counters of successive observations.

use std::collections::HashMap;

use ozone_proto::latency::{BUCKETS, percentile_ms};
use serde::Serialize;
use utoipa::ToSchema;

use super::Observation;
use super::tasks::{Progress, Task};

/// A rate covers at least this time.
const MIN_PERIOD_MS: u64 = 900;
const INTERFACE_COUNTERS: usize = 3 + BUCKETS;

/// The requests of one interface at the OMs.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct InterfaceRate {
    pub name: String,
    pub requests_per_second: f64,
    pub failures_per_second: f64,
    /// `None` without requests.
    pub mean_latency_ms: Option<f64>,
    /// The percentiles are rounded up by at most 19 %.
    pub p50_latency_ms: Option<f64>,
    pub p95_latency_ms: Option<f64>,
    pub p99_latency_ms: Option<f64>,
}

/// The current load.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rates {
    /// Of all datanodes, so each copy counts.
    pub read_bytes_per_second: f64,
    pub written_bytes_per_second: f64,
    /// The sum of `interfaces`.
    pub total: InterfaceRate,
    pub interfaces: Vec<InterfaceRate>,
    pub tasks: Vec<Task>,
}

/// Some counters of one server: their time in ms, their values, and their last rates per second.
#[derive(Clone, Copy)]
struct Counters<const N: usize>(u64, [u64; N], [f64; N]);

impl<const N: usize> Counters<N> {
    /// A counter or a clock that goes back has been restarted, and has no rate.
    fn next(before: Option<Self>, at_ms: u64, values: [u64; N]) -> Self {
        match before {
            Some(same @ Self(then, ..))
                if (then..then.saturating_add(MIN_PERIOD_MS)).contains(&at_ms) =>
            {
                same
            }
            Some(Self(then, old, _)) if then < at_ms => {
                let rate = |at: usize| {
                    values[at].saturating_sub(old[at]) as f64 * 1000.0 / (at_ms - then) as f64
                };
                Self(at_ms, values, std::array::from_fn(rate))
            }
            _ => Self(at_ms, values, [0.0; N]),
        }
    }
}

/// Remembers the counters of the last observation.
#[derive(Default)]
pub struct Meter {
    /// By UUID: bytes read and written.
    datanodes: HashMap<String, Counters<2>>,
    /// By OM and interface: requests, failures, microseconds, and the latency histogram.
    interfaces: HashMap<(String, String), Counters<INTERFACE_COUNTERS>>,
    progress: Progress,
}

fn interface_rate(name: &str, rates: [f64; INTERFACE_COUNTERS]) -> InterfaceRate {
    let [requests, failures, micros, latencies @ ..] = rates;
    InterfaceRate {
        name: name.to_owned(),
        requests_per_second: requests,
        failures_per_second: failures,
        mean_latency_ms: (requests > 0.0).then(|| micros / requests / 1000.0),
        p50_latency_ms: percentile_ms(&latencies, 0.50),
        p95_latency_ms: percentile_ms(&latencies, 0.95),
        p99_latency_ms: percentile_ms(&latencies, 0.99),
    }
}

fn sum<'a, const N: usize>(all: impl Iterator<Item = &'a Counters<N>>) -> [f64; N] {
    all.fold([0.0; N], |sum, counters| {
        std::array::from_fn(|at| sum[at] + counters.2[at])
    })
}

impl Meter {
    /// Returns the rates since the earlier observations. They are 0 for the first.
    pub fn update(&mut self, seen: &Observation) -> Rates {
        let heard = seen
            .datanodes()
            .filter(|node| !node.is_silent())
            .filter_map(|node| {
                let report = node.0.report.as_ref()?;
                let (before, values) = (
                    self.datanodes.get(node.uuid()).copied(),
                    [report.read_bytes, report.written_bytes],
                );
                Some((
                    node.uuid().to_owned(),
                    Counters::next(before, report.server.as_ref()?.wall_ms, values),
                ))
            });
        self.datanodes = heard.collect();
        let mut names: Vec<&str> = Vec::new();
        let counted = seen.oms.interfaces.iter().map(|(om, count)| {
            names.extend((!names.contains(&&*count.name)).then_some(&*count.name));
            let key = (om.clone(), count.name.clone());
            let totals = [count.requests, count.failed, count.micros];
            let mut values = totals.into_iter().chain(count.latencies.iter().copied());
            let counters = Counters::next(
                self.interfaces.get(&key).copied(),
                seen.oms.at_ms,
                std::array::from_fn(|_| values.next().unwrap_or(0)),
            );
            (key, counters)
        });
        self.interfaces = counted.collect();
        let of = |name: &str| {
            let own = self
                .interfaces
                .iter()
                .filter(|((_, interface), _)| interface == name);
            interface_rate(name, sum(own.map(|(_, counters)| counters)))
        };
        let [read, written] = sum(self.datanodes.values());
        Rates {
            read_bytes_per_second: read,
            written_bytes_per_second: written,
            total: interface_rate("all", sum(self.interfaces.values())),
            interfaces: names.into_iter().map(of).collect(),
            tasks: self.progress.update(seen),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_survives_a_repeated_report_and_ends_with_a_restart() {
        let first = Counters::next(None, 1000, [100]);
        let second = Counters::next(Some(first), 3000, [500]);
        assert_eq!((first.2, second.2), ([0.0], [200.0]));
        assert_eq!(Counters::next(Some(second), 3000, [500]).2, [200.0]);
        assert_eq!(Counters::next(Some(second), 5000, [7]).2, [0.0]);
        assert_eq!(Counters::next(Some(second), 10, [900]).2, [0.0]);
    }
}
