//! The storage and container reports of a heartbeat.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ozone_proto::scm::{ContainerReplica, StorageReport};

use crate::container::State;
use crate::node::{Node, run_blocking};

/// How long a heartbeat waits for disk usage.
const STORAGE_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Collects storage reports. While a disk is stalled, the previous reports are sent again.
#[derive(Default)]
pub(super) struct StorageReporter {
    last: Vec<StorageReport>,
    /// The running query. There is at most one, because each occupies a thread until the disk responds.
    pending: Option<BoxFuture<'static, Vec<StorageReport>>>,
}

impl StorageReporter {
    pub(super) async fn report(&mut self, node: &Arc<Node>) -> Vec<StorageReport> {
        let query = || storage(node.clone()).boxed();
        let pending = self.pending.get_or_insert_with(query);
        if let Ok(reports) = tokio::time::timeout(STORAGE_REPORT_TIMEOUT, pending).await {
            self.pending = None;
            self.last = reports;
        }
        self.last.clone()
    }
}

async fn storage(node: Arc<Node>) -> Vec<StorageReport> {
    let reports = run_blocking(move || {
        let Some(volumes) = node.volumes.get() else {
            return Ok(Vec::new());
        };
        let working = volumes.iter().map(|v| v.report(node.containers.used_on(v)));
        Ok(working.chain(volumes.broken_reports()).collect())
    });
    // Fails only at shutdown, when no report is needed.
    reports.await.unwrap_or_default()
}

/// Returns the change counter and reports of all containers.
pub(super) async fn all_containers(node: &Arc<Node>) -> (u64, Vec<ContainerReplica>) {
    let (_, count) = node.containers.changes_since(u64::MAX);
    (count, node.containers.report_all())
}

/// Returns the change counter, and reports of the containers that are open or changed after `seen`.
pub(super) async fn changed_containers(
    node: &Arc<Node>,
    seen: u64,
) -> (u64, Vec<ContainerReplica>) {
    let (mut reports, count) = node.containers.changes_since(seen);
    let reported: Vec<i64> = reports.iter().map(|report| report.container_id).collect();
    let written = node.containers.list();
    let written = written.iter().filter(|c| c.state() == State::Open);
    reports.extend(
        written
            .filter(|c| !reported.contains(&c.id()))
            .map(|c| c.report()),
    );
    (count, reports)
}

/// Returns the open containers that are full.
pub(super) fn full_containers(node: &Arc<Node>) -> Vec<i64> {
    let all = node.containers.list();
    let full = all
        .iter()
        .filter(|c| c.state() == State::Open && c.is_full());
    full.map(|container| container.id()).collect()
}
