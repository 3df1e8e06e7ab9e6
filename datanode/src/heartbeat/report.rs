//! The storage and container reports of a heartbeat.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ozone_common::clock::Clock;
use ozone_model::DiskClass;
use ozone_proto::monitor::{DatanodeReport, Timing};
use ozone_proto::scm::{ContainerReplica, StorageReport};
use ozone_proto::space::Room;
use ozone_security::tls::Transport;

use crate::container::{Container, State};
use crate::storage::Storage;
use crate::storage_dirs::{LAYOUT_VERSION, MAX_SCM_LAYOUT};
use crate::trigger::Trigger;
use crate::volume::{Volume, run_blocking};

/// How long a heartbeat waits for disk usage.
const STORAGE_REPORT_TIMEOUT: Duration = Duration::from_millis(500);
const SECONDS_PER_DAY: f64 = 86_400.0;

/// Describes this run of the datanode, for heartbeats and for SCM's probes.
pub(crate) struct Reporter {
    storage: Arc<Storage>,
    heartbeat: Trigger,
    transport: Transport,
    clock: Arc<dyn Clock>,
    interval: Duration,
    revision: &'static str,
    /// In ms since the epoch.
    started_ms: u64,
}

impl Reporter {
    /// `interval` is the time between heartbeats.
    pub(crate) fn new(
        storage: Arc<Storage>,
        heartbeat: Trigger,
        transport: Transport,
        clock: Arc<dyn Clock>,
        interval: Duration,
        revision: &'static str,
    ) -> Self {
        Self {
            started_ms: clock.wall_ms(),
            storage,
            heartbeat,
            transport,
            clock,
            interval,
            revision,
        }
    }

    pub(crate) fn started_ms(&self) -> u64 {
        self.started_ms
    }

    /// Triggers a heartbeat, and returns a number that only heartbeats collected after this call reach.
    pub(crate) fn heartbeat_ticket(&self) -> u64 {
        self.heartbeat.fire();
        self.heartbeat.count()
    }

    /// Describes the datanode from memory.
    pub(super) fn report(&self, heartbeat_ticket: u64, repairing: Vec<i64>) -> DatanodeReport {
        let stalled = self.storage.open_volumes().filter(|it| it.is_stalled());
        let fsyncs = self.storage.open_volumes().filter_map(|it| {
            Some(Timing::new(
                it.dir().display(),
                it.sync_times().sustained()?,
            ))
        });
        DatanodeReport {
            fsyncs: fsyncs.collect(),
            server: Some(self.transport.report(self.clock.wall_ms())),
            heartbeat_interval_ms: u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX),
            started_ms: self.started_ms,
            max_layout_version: MAX_SCM_LAYOUT,
            heartbeat_ticket,
            repairing,
            disk_balance_bytes: self.storage.balance_bytes(),
            revision: self.revision.to_owned(),
            layout_version: LAYOUT_VERSION,
            stalled: stalled.map(|it| it.dir().display().to_string()).collect(),
            ..self.storage.traffic().report()
        }
    }
}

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

    /// Follows the report of the containers, before which the directories in `failed` were out of service.
    pub(super) async fn report(
        &mut self,
        storage: &Arc<Storage>,
        clock: &dyn Clock,
        mut failed: Vec<(PathBuf, String)>,
    ) -> Vec<StorageReport> {
        let query = || disks(storage.clone()).boxed();
        let pending = self.pending.get_or_insert_with(query);
        if let Ok(reports) = tokio::time::timeout(STORAGE_REPORT_TIMEOUT, pending).await {
            self.pending = None;
            self.last = reports;
            for report in &mut self.last {
                let sample = (clock.monotonic(), report.remaining);
                let trend = self.trends.entry(report.location.clone()).or_insert(Trend {
                    older: None,
                    newer: sample,
                });
                report.daily_growth = trend.daily_growth(sample, self.window);
            }
        }
        failed.extend(storage.volume_failures());
        with_failures(self.last.clone(), &failed)
    }
}

/// Marks the disks whose containers may be missing in the same heartbeat. A query can be older than a failure, or newer
/// than a return. If SCM saw all disks in service, it would declare those containers lost.
fn with_failures(
    mut reports: Vec<StorageReport>,
    failed: &[(PathBuf, String)],
) -> Vec<StorageReport> {
    for (dir, reason) in failed {
        let location = dir.display().to_string();
        for report in &mut reports {
            if !report.failed && report.location == location {
                (report.failed, report.remaining) = (true, 0);
                report.failure.clone_from(reason);
            }
        }
    }
    reports
}

async fn disks(storage: Arc<Storage>) -> Vec<StorageReport> {
    let reports = run_blocking(move || {
        let Ok(volumes) = storage.volumes() else {
            return Ok(Vec::new());
        };
        Ok(volumes.reports(|volume| StorageReport {
            spilled: storage.containers().spilled_on(volume),
            ..volume.report(storage.containers().used_on(volume))
        }))
    });
    // Fails only at shutdown, when no report is needed.
    reports.await.unwrap_or_default()
}

/// Returns the change counter and reports of all containers.
pub(super) fn all_containers(storage: &Storage) -> (u64, Vec<ContainerReplica>) {
    let (_, count) = storage.containers().changes_since(u64::MAX);
    (count, storage.containers().report_all())
}

/// Returns the change counter, and reports of the containers that accept commits or changed after `seen`.
pub(super) fn changed_containers(storage: &Storage, seen: u64) -> (u64, Vec<ContainerReplica>) {
    let (mut reports, count) = storage.containers().changes_since(seen);
    let reported: Vec<i64> = reports.iter().map(|report| report.container_id).collect();
    let written = storage.containers().list();
    let written = written.iter().filter(|c| c.state() <= State::Closing);
    reports.extend(
        written
            .filter(|c| !reported.contains(&c.id()))
            .map(|c| c.report()),
    );
    (count, reports)
}

/// Returns the open containers that are full, that only a close lets SCM repair, or whose disk is draining, or
/// full while another has room. Also those that have spilled, once their class has room.
pub(super) fn full_containers(storage: &Storage, disks: &[StorageReport]) -> Vec<i64> {
    let has_room = disks.iter().any(|disk| Room::of(disk) == Room::Ample);
    let must_leave = |volume: &str| {
        disks.iter().any(|disk| {
            disk.storage_uuid == volume
                && (disk.drain.is_some() || (has_room && Room::of(disk) == Room::Full))
        })
    };
    let takes = |class: DiskClass| {
        let is_ample = |id: &str| {
            disks
                .iter()
                .any(|it| it.storage_uuid == id && Room::of(it) == Room::Ample)
        };
        let is_fit =
            |it: &Volume| it.class() == class && !it.is_stalled() && is_ample(it.storage_id());
        storage
            .volumes()
            .is_ok_and(|all| all.iter().any(|it| is_fit(&it)))
    };
    let may_return = |c: &Container| c.class() != c.volume().class() && takes(c.class());
    let all = storage.containers().list();
    let full = all.iter().filter(|c| {
        c.state() == State::Open
            && (c.is_full()
                || c.may_need_reconstruction()
                || must_leave(c.volume().storage_id())
                || may_return(c))
    });
    full.map(|container| container.id()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_report_shows_a_disk_that_has_failed_since() {
        let old = ["/a", "/b"].map(|location| StorageReport {
            location: location.to_owned(),
            remaining: 9,
            ..StorageReport::default()
        });
        let sent = with_failures(old.to_vec(), &[("/b".into(), "gone".to_owned())]);
        assert_eq!(sent[0], old[0]);
        assert!(sent[1].failed && sent[1].remaining == 0 && sent[1].failure == "gone");
    }
}
