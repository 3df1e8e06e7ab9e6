//! The long tasks of a cluster, each with its rate, its expected end and its obstacle.

use std::collections::HashMap;

use ozone_proto::hdds::NodeOperationalState;
use ozone_proto::scm::{DrainProgress, ScmReport};
use serde::Serialize;
use utoipa::ToSchema;

use super::Observation;

const STOPPED: &str = "the replication manager is stopped";

/// Work that the cluster does in the background.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    pub name: String,
    pub remaining: u64,
    /// `bytes`, `containers` or `blocks`.
    pub unit: &'static str,
    /// Since the most work was seen. `None` until some of it is done.
    pub per_second: Option<f64>,
    pub seconds_left: Option<u64>,
    pub obstacle: Option<String>,
}

/// By task: the most remaining work that was seen, and when, in ms.
#[derive(Default)]
pub(super) struct Progress(HashMap<String, (u64, u64)>);

impl Progress {
    pub(super) fn update(&mut self, seen: &Observation) -> Vec<Task> {
        let Some(scm) = seen.scm() else {
            return Vec::new();
        };
        let (mut tasks, now_ms) = (tasks(seen, scm), seen.scms.at_ms);
        self.0
            .retain(|name, _| tasks.iter().any(|task| task.name == *name));
        for task in &mut tasks {
            let (most, since_ms) = self
                .0
                .entry(task.name.clone())
                .or_insert((task.remaining, now_ms));
            if task.remaining > *most {
                (*most, *since_ms) = (task.remaining, now_ms);
            }
            let (done, ms) = (*most - task.remaining, now_ms.saturating_sub(*since_ms));
            task.per_second = (done > 0 && ms > 0).then(|| done as f64 * 1000.0 / ms as f64);
            let rate = task.per_second.filter(|_| task.obstacle.is_none());
            task.seconds_left = rate.map(|rate| (task.remaining as f64 / rate).ceil() as u64);
        }
        tasks
    }
}

fn task(
    name: impl Into<String>,
    (remaining, unit): (u64, &'static str),
    obstacle: Option<String>,
) -> Task {
    Task {
        name: name.into(),
        remaining,
        unit,
        obstacle,
        ..Task::default()
    }
}

fn tasks(seen: &Observation, scm: &ScmReport) -> Vec<Task> {
    let status = scm.status.as_ref();
    let halted = match status {
        Some(status) if status.safe_mode => Some("SCM is in safe mode".to_owned()),
        Some(status) if status.replication_stopped => Some(STOPPED.to_owned()),
        _ => None,
    };
    let mut tasks: Vec<_> = scm
        .drains
        .iter()
        .filter_map(|progress| drain(seen, scm, progress, halted.clone()))
        .collect();
    let in_service = seen
        .datanodes()
        .filter(|node| !node.is_silent() && node.state() == NodeOperationalState::InService);
    let few =
        (in_service.count() < 3).then(|| "fewer than three datanodes are in service".to_owned());
    let silent = seen
        .datanodes()
        .find(|node| node.is_silent() && !node.is_dead());
    let silent = silent.map(|node| format!("{node} sends no heartbeats"));
    let moves = scm
        .balancer
        .iter()
        .flat_map(|balancer| &balancer.moves)
        .filter(|planned| !planned.done);
    let estimate = scm.balancer.as_ref().map_or(0, |it| it.remaining_bytes);
    let others = [
        task(
            "Copying containers",
            (seen.container_count("UNDER_REPLICATED"), "containers"),
            halted.clone().or(few),
        ),
        task(
            "Balancing",
            (
                estimate.max(moves.map(|planned| planned.bytes).sum()),
                "bytes",
            ),
            halted,
        ),
        task(
            "Deleting blocks",
            (
                status.map_or(0, |status| status.pending_deleted_blocks),
                "blocks",
            ),
            silent,
        ),
    ];
    let conversions = seen.conversions().map(|(bucket, conversion)| {
        let bytes = conversion.pending.iter().map(|it| it.bytes).sum();
        let failure = Some(conversion.failure.clone()).filter(|it| !it.is_empty());
        task(format!("Converting {bucket}"), (bytes, "bytes"), failure)
    });
    tasks.extend(
        others
            .into_iter()
            .chain(conversions)
            .filter(|task| task.remaining > 0),
    );
    tasks
}

fn drain(
    seen: &Observation,
    scm: &ScmReport,
    progress: &DrainProgress,
    halted: Option<String>,
) -> Option<Task> {
    let uuid = progress.datanode.as_ref()?.uuid();
    let node = seen.datanodes().find(|node| node.uuid() == uuid)?;
    let name = match node.state() {
        NodeOperationalState::EnteringMaintenance => format!("Preparing the maintenance of {node}"),
        _ => format!("Draining {node}"),
    };
    let blocked = scm
        .blocked
        .iter()
        .any(|id| id == uuid)
        .then(|| "too few other datanodes are in service".to_owned());
    Some(task(name, (progress.bytes, "bytes"), blocked.or(halted)))
}
