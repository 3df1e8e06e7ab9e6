//! The metrics of buckets, users and mounts. The leading OM bounds their numbers.

use std::collections::HashSet;
use std::time::Duration;

use ozone_proto::monitor::{GetMetricsRequest, GetMetricsResponse, MountMetrics, UsageReport};
use ozone_telemetry::metric::{self, MOUNT_CALLS, Page};
use tokio::time::timeout;

use crate::cluster::{Load, Observation, Probe, SourceRate};

/// Deadline. The findings must reach Prometheus within its 10 s, also while the OM hangs.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The metrics for the used bytes and names, and for their quotas.
const OF_BUCKET: [&str; 4] = [
    metric::RECON_BUCKET_USED_BYTES,
    metric::RECON_BUCKET_USED_NAMES,
    metric::RECON_BUCKET_QUOTA_BYTES,
    metric::RECON_BUCKET_QUOTA_NAMES,
];
const OF_USER: [&str; 4] = [
    metric::RECON_USER_USED_BYTES,
    metric::RECON_USER_USED_NAMES,
    metric::RECON_USER_QUOTA_BYTES,
    metric::RECON_USER_QUOTA_NAMES,
];

/// The figures that Recon fetches only for a scrape.
pub(crate) struct Usage {
    pub(super) report: GetMetricsResponse,
    pub(super) busy_buckets: Vec<SourceRate>,
}

impl Usage {
    /// Returns `None` if no leading OM answers.
    pub(crate) async fn fetch(probe: &Probe, seen: &Observation) -> Option<Self> {
        let mut om = probe.om_leader(seen).ok()?;
        let busy_buckets = Load::measure(probe, seen).await.buckets;
        let request = GetMetricsRequest {
            busy_buckets: busy_buckets.iter().map(|it| it.name.clone()).collect(),
        };
        let reply = timeout(TIMEOUT, om.get_metrics(request)).await;
        Some(Self {
            report: reply.ok()?.ok()?.into_inner(),
            busy_buckets,
        })
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        let report = &self.report;
        add_amounts(page, OF_BUCKET, &report.buckets);
        add_amounts(page, OF_USER, &report.users);
        // The load also has the names that requests have invented.
        let existing: HashSet<_> = report.buckets.iter().map(|it| &it.name).collect();
        for rate in self
            .busy_buckets
            .iter()
            .filter(|it| existing.contains(&it.name))
        {
            page.add(
                metric::RECON_BUCKET_REQUESTS_PER_SECOND,
                &[&rate.name],
                rate.requests_per_second,
            );
            for (direction, bytes) in [
                ("read", rate.read_bytes_per_second),
                ("written", rate.written_bytes_per_second),
            ] {
                page.add(
                    metric::RECON_BUCKET_BYTES_PER_SECOND,
                    &[&rate.name, direction],
                    bytes,
                );
            }
        }
        for mount in &report.mounts {
            add_mount(page, mount);
        }
        for (kind, count) in [
            ("bucket", report.omitted_buckets),
            ("user", report.omitted_users),
            ("mount", report.omitted_mounts),
        ] {
            page.add(metric::RECON_OMITTED_OBJECTS, &[kind], count as f64);
        }
    }
}

pub(super) fn add_amounts(page: &mut Page, names: [&'static str; 4], reports: &[UsageReport]) {
    for it in reports {
        let (used, quota) = (it.used.unwrap_or_default(), it.quota.unwrap_or_default());
        let values = [Some(used.space), Some(used.names), quota.space, quota.names];
        for (name, value) in names.into_iter().zip(values) {
            if let Some(value) = value {
                page.add(name, &[&it.name], value as f64);
            }
        }
    }
}

/// Splits `mount PATH on HOST (pid N)`.
fn path_and_host(description: &str) -> Option<(&str, &str)> {
    let (place, _) = description.strip_prefix("mount ")?.rsplit_once(" (pid ")?;
    place.rsplit_once(" on ")
}

fn add_mount(page: &mut Page, mount: &MountMetrics) {
    let Some(counts) = &mount.counts else {
        return;
    };
    let (path, host) = path_and_host(&mount.description).unwrap_or((&mount.description, ""));
    let session = mount.session.to_string();
    for (op, times) in MOUNT_CALLS.into_iter().zip(&counts.calls) {
        let (labels, seconds) = ([host, path, &session, op], times.nanos as f64 / 1e9);
        page.set_latencies(
            metric::RECON_MOUNT_REQUEST_SECONDS,
            &labels,
            &times.counts,
            seconds,
        );
    }
    let mut add = |name, value| page.add(name, &[host, path, &session], value);
    add(metric::RECON_MOUNT_READ_BYTES, counts.read_bytes as f64);
    add(
        metric::RECON_MOUNT_WRITTEN_BYTES,
        counts.written_bytes as f64,
    );
    add(metric::RECON_MOUNT_DIRTY_BYTES, counts.dirty_bytes as f64);
    if counts.memory_bytes > 0 {
        add(metric::RECON_MOUNT_CPU_SECONDS, counts.cpu_ms as f64 / 1e3);
        add(metric::RECON_MOUNT_MEMORY_BYTES, counts.memory_bytes as f64);
    }
}
