//! Finds pipeline members that send heartbeats but do not catch up.
//!
//! Reports arrive at different times, so replicas of an open container always differ. A member lags if it still lacks
//! data that another member had a whole period ago.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_model::Redundancy;
use ozone_proto::space::Room;

use super::Coordinator;
use crate::container::Container;
use crate::container::replicas::Replica;
use crate::state::machine::Store;

/// The time that a member gets to catch up, unless six heartbeats take longer.
const PERIOD: Duration = Duration::from_secs(10);
/// How long new pipelines avoid a datanode that has lagged. It closes no further containers meanwhile.
const PENALTY: Duration = Duration::from_secs(120);
/// The penalty doubles with each repeat, up to this limit. A datanode that keeps up for as long starts afresh.
const MAX_PENALTY: Duration = Duration::from_secs(4 * 3600);

/// All times are monotonic.
#[derive(Debug, Default)]
pub(super) struct LagTracker {
    period_start: Duration,
    /// The last commit that was complete on some replica at `period_start`.
    targets: HashMap<ContainerId, u64>,
    /// When each datanode was last found to lag, and its penalty.
    lagging: HashMap<DatanodeId, (Duration, Duration)>,
}

impl LagTracker {
    pub(super) fn lags(&self, node: DatanodeId) -> bool {
        self.lagging
            .get(&node)
            .is_some_and(|(since, penalty)| self.period_start < *since + *penalty)
    }

    /// Starts a penalty unless one runs. Returns whether it has started in this period.
    fn penalize(&mut self, node: DatanodeId) -> bool {
        let now = self.period_start;
        let (since, penalty) = self.lagging.entry(node).or_insert((now, PENALTY));
        if now >= *since + *penalty {
            (*since, *penalty) = (now, MAX_PENALTY.min(*penalty * 2));
        }
        *since == now
    }
}

impl Coordinator {
    /// At the end of a period, requests the close of the containers in which a member lags.
    pub(super) fn check_lag(&mut self, now: Duration) {
        let period = PERIOD.max(self.settings.heartbeat * 6);
        if now < self.lag.period_start + period {
            return;
        }
        self.lag.period_start = now;
        self.lag
            .lagging
            .retain(|_, (since, penalty)| now < *since + *penalty + MAX_PENALTY);
        // A close would not help a silent or a full datanode. Other rules replace their pipelines.
        let could_catch_up = |node| {
            self.nodes.age(node, now).is_some_and(|age| age >= period)
                && !self.cluster.is_silent(node)
                && self.nodes.room(node) != Room::Full
        };
        let targets = std::mem::take(&mut self.lag.targets);
        for container in open_containers(&self.store) {
            let replicas = self.replicas.of(&container);
            let target = targets.get(&container.id).copied().unwrap_or(0);
            let is_old = Duration::from_millis(self.clock.wall_ms().abs_diff(container.changed_ms))
                >= PENALTY;
            for &node in &container.members {
                let own = replicas.iter().find(|replica| replica.node == node);
                let lags =
                    own.map_or(0, Replica::complete_through) < target && could_catch_up(node);
                // An absent replica never catches up, so it does not wait for the end of a penalty.
                if lags && (self.lag.penalize(node) || (own.is_none() && is_old)) {
                    tracing::warn!(container = %container.id, %node, "closing a container whose replica does not catch up");
                    self.work_queue.request_close(container.id);
                }
            }
            let best = replicas.iter().map(Replica::complete_through).max();
            self.lag.targets.insert(container.id, best.unwrap_or(0));
        }
    }
}

fn open_containers(store: &Store) -> Vec<Arc<Container>> {
    let model = store.model();
    let replicated = model
        .pipelines()
        .filter(|it| it.replication == Redundancy::THREE);
    let open = replicated.flat_map(|pipeline| model.open_containers(pipeline.id));
    open.filter_map(|id| model.container(id)).collect()
}
