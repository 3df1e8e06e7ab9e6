//! Capacity, throughput and latency over time. The history is in memory, and begins again with the process.

use std::collections::VecDeque;

use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::{Observation, Rates};

/// The step in ms and the number of points of the two series: half an hour, and a week.
const RECENT: (u64, usize) = (2000, 900);
const WEEK: (u64, usize) = (600_000, 1008);

/// The means of one step.
#[derive(Debug, Clone, Copy, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Point {
    pub(crate) at_ms: u64,
    /// `None` while no SCM leads.
    used_bytes: Option<u64>,
    free_bytes: Option<u64>,
    /// The content that still fits at the default replication.
    usable_bytes: Option<u64>,
    read_bytes_per_second: f64,
    written_bytes_per_second: f64,
    requests_per_second: f64,
    mean_latency_ms: Option<f64>,
    /// The highest 99th percentile of a second in this step.
    p99_latency_ms: Option<f64>,
}

#[derive(Default)]
struct Series {
    points: VecDeque<Point>,
    /// The samples of the current step.
    samples: Vec<Point>,
}

impl Series {
    fn add(&mut self, sample: Point, (step_ms, kept): (u64, usize)) {
        let is_over = self
            .samples
            .first()
            .is_some_and(|first| sample.at_ms.abs_diff(first.at_ms) >= step_ms);
        if is_over {
            let point = mean(&std::mem::take(&mut self.samples));
            // The clock may have been set back.
            self.points.retain(|old| old.at_ms < point.at_ms);
            self.points.push_back(point);
            self.points.drain(..self.points.len().saturating_sub(kept));
        }
        self.samples.push(sample);
    }
}

fn mean(samples: &[Point]) -> Point {
    let mean =
        |of: &dyn Fn(&Point) -> f64| samples.iter().map(of).sum::<f64>() / samples.len() as f64;
    let requests = mean(&|it| it.requests_per_second);
    let busy_ms = mean(&|it| it.requests_per_second * it.mean_latency_ms.unwrap_or(0.0));
    Point {
        read_bytes_per_second: mean(&|it| it.read_bytes_per_second),
        written_bytes_per_second: mean(&|it| it.written_bytes_per_second),
        requests_per_second: requests,
        mean_latency_ms: (requests > 0.0).then(|| busy_ms / requests),
        p99_latency_ms: samples
            .iter()
            .filter_map(|it| it.p99_latency_ms)
            .reduce(f64::max),
        ..samples.last().copied().unwrap_or_default()
    }
}

#[derive(Default)]
pub(crate) struct History {
    recent: Series,
    week: Series,
}

impl History {
    pub(crate) fn add(&mut self, at_ms: u64, seen: &Observation, rates: &Rates) {
        let storage = seen.status().map(|_| seen.storage());
        let sample = Point {
            at_ms,
            used_bytes: storage.map(|it| it.blocks),
            free_bytes: storage.map(|it| it.free),
            usable_bytes: seen.usable_bytes(),
            read_bytes_per_second: rates.read_bytes_per_second,
            written_bytes_per_second: rates.written_bytes_per_second,
            requests_per_second: rates.total.requests_per_second,
            mean_latency_ms: rates.total.mean_latency_ms,
            p99_latency_ms: rates.total.p99_latency_ms,
        };
        self.recent.add(sample, RECENT);
        self.week.add(sample, WEEK);
    }

    /// Returns the points of the last half hour, or of the last week.
    pub(crate) fn points(&self, of_week: bool) -> Vec<Point> {
        let series = if of_week { &self.week } else { &self.recent };
        series.points.iter().copied().collect()
    }
}
