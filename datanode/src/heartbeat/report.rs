//! The storage and container reports of a heartbeat.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ozone_proto::monitor::DatanodeReport;
use ozone_proto::scm::{ContainerReplica, StorageReport};
use ozone_proto::space::Room;

use super::Heartbeats;
use crate::container::State;
use crate::node::{Node, run_blocking};

/// How long a heartbeat waits for disk usage.
const STORAGE_REPORT_TIMEOUT: Duration = Duration::from_millis(500);
const SECONDS_PER_DAY: f64 = 86_400.0;

/// The free space of a disk at the starts of the last two windows, with their monotonic times.
struct Trend {
    older: Option<(Duration, u64)>,
    newer: (Duration, u64),
}

impl Trend {
    /// Returns the daily loss of free space, over one to two windows.
    fn daily_growth(&mut self, (now, remaining): (Duration, u64), window: Duration) -> u64 {
        if now >= self.newer.0 + window {
            self.older = Some(std::mem::replace(&mut self.newer, (now, remaining)));
        }
        let rate = |(then, before): (Duration, u64)| {
            before.saturating_sub(remaining) as f64 / (now - then).as_secs_f64()
        };
        (self.older.map_or(0.0, rate) * SECONDS_PER_DAY) as u64
    }
}

/// Collects storage reports. While a disk is stalled, the previous reports are sent again.
pub(super) struct StorageReporter {
    window: Duration,
    /// By location.
    trends: HashMap<String, Trend>,
    last: Vec<StorageReport>,
    /// The running query. There is at most one, because each occupies a thread until the disk responds.
    pending: Option<BoxFuture<'static, Vec<StorageReport>>>,
}

impl StorageReporter {
    /// `window`: the time over which the rate at which a disk fills is measured.
    pub(super) fn new(window: Duration) -> Self {
        Self {
            window,
            trends: HashMap::new(),
            last: Vec::new(),
            pending: None,
        }
    }

    pub(super) async fn report(&mut self, node: &Arc<Node>) -> Vec<StorageReport> {
        let query = || storage(node.clone()).boxed();
        let pending = self.pending.get_or_insert_with(query);
        if let Ok(reports) = tokio::time::timeout(STORAGE_REPORT_TIMEOUT, pending).await {
            self.pending = None;
            self.last = reports;
            for report in &mut self.last {
                let sample = (node.clock.monotonic(), report.remaining);
                let trend = self.trends.entry(report.location.clone()).or_insert(Trend {
                    older: None,
                    newer: sample,
                });
                report.daily_growth = trend.daily_growth(sample, self.window);
            }
        }
        self.last.clone()
    }
}

async fn storage(node: Arc<Node>) -> Vec<StorageReport> {
    let reports = run_blocking(move || {
        let Some(volumes) = node.volumes.get() else {
            return Ok(Vec::new());
        };
        Ok(volumes.reports(|volume| {
            let mut report = volume.report(node.containers.used_on(volume));
            if let Some(drain) = &mut report.drain {
                drain.containers = node.containers.list_on(volume).len() as u64;
            }
            report
        }))
    });
    // Fails only at shutdown, when no report is needed.
    reports.await.unwrap_or_default()
}

/// Describes the datanode from memory.
pub(super) fn datanode(
    heartbeats: &Heartbeats,
    heartbeat_ticket: u64,
    repairing: Vec<i64>,
) -> DatanodeReport {
    let Heartbeats {
        node,
        transport,
        interval,
        ..
    } = heartbeats;
    let stalled = node
        .volumes
        .get()
        .into_iter()
        .flat_map(|volumes| volumes.iter())
        .filter(|volume| volume.is_stalled());
    DatanodeReport {
        server: Some(transport.report(node.clock.wall_ms())),
        heartbeat_interval_ms: u64::try_from(interval.as_millis()).unwrap_or(u64::MAX),
        read_bytes: node.traffic.read.load(Ordering::Relaxed),
        written_bytes: node.traffic.written.load(Ordering::Relaxed),
        log_bytes: node.traffic.log_bytes.load(Ordering::Relaxed),
        started_ms: node.started_ms,
        supports_trim: true,
        supports_disk_drain: true,
        max_layout_version: crate::storage_dirs::MAX_SCM_LAYOUT,
        heartbeat_ticket,
        repairing,
        revision: heartbeats.revision.to_owned(),
        layout_version: crate::storage_dirs::LAYOUT_VERSION,
        stalled: stalled
            .map(|volume| volume.dir().display().to_string())
            .collect(),
    }
}

/// Returns the change counter and reports of all containers.
pub(super) async fn all_containers(node: &Arc<Node>) -> (u64, Vec<ContainerReplica>) {
    let (_, count) = node.containers.changes_since(u64::MAX);
    (count, node.containers.report_all())
}

/// Returns the change counter, and reports of the containers that accept commits or changed after `seen`.
pub(super) async fn changed_containers(
    node: &Arc<Node>,
    seen: u64,
) -> (u64, Vec<ContainerReplica>) {
    let (mut reports, count) = node.containers.changes_since(seen);
    let reported: Vec<i64> = reports.iter().map(|report| report.container_id).collect();
    let written = node.containers.list();
    let written = written.iter().filter(|c| c.state() <= State::Closing);
    reports.extend(
        written
            .filter(|c| !reported.contains(&c.id()))
            .map(|c| c.report()),
    );
    (count, reports)
}

/// Returns the open containers that are full, that only a close lets SCM repair, or whose disk is draining, or
/// full while another has room.
pub(super) fn full_containers(node: &Arc<Node>, disks: &[StorageReport]) -> Vec<i64> {
    let has_room = disks.iter().any(|disk| Room::of(disk) == Room::Ample);
    let must_leave = |volume: &str| {
        disks.iter().any(|disk| {
            disk.storage_uuid == volume
                && (disk.drain.is_some() || (has_room && Room::of(disk) == Room::Full))
        })
    };
    let all = node.containers.list();
    let full = all.iter().filter(|c| {
        c.state() == State::Open
            && (c.is_full() || c.may_need_reconstruction() || must_leave(c.volume().storage_id()))
    });
    full.map(|container| container.id()).collect()
}
