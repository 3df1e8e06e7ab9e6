//! Sends the events of buckets to their webhooks (docs/design/metadata.md).
//!
//! Each delivery has a task, its [`Courier`]. This worker starts and stops them, and stores their cursors.

mod batch;
mod courier;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_om_schema::DeliveryKey;
use ozone_proto::om::om_request::Body;
use ozone_proto::webhook::advance_deliveries_request::Advance;
use ozone_proto::webhook::{AdvanceDeliveriesRequest, Cursor};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::courier::{Courier, Outlet};
use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::webhooks;

/// Pacing: cursors are stored so often. The next leader repeats the events since then.
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of cursors in one command.
const MAX_ADVANCES: usize = 1000;

/// A delivery whose courier runs.
struct Running {
    id: u64,
    outlet: Arc<Outlet>,
    /// The courier's progress.
    reached: Arc<Mutex<Cursor>>,
    stored: Cursor,
    _stop: DropGuard,
}

pub(crate) struct Dispatcher {
    runner: Arc<Runner>,
    /// The version of the settings that `running` reflects.
    version: Option<u64>,
    running: HashMap<DeliveryKey, Running>,
}

#[boxed_async]
impl Worker for Dispatcher {
    fn name(&self) -> String {
        "webhooks".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        self.store_cursors().await?;
        let version = Some(self.runner.leader.state.store()?.settings_version());
        if self.version != version {
            self.reload(gate).await?;
            self.version = version;
        }
        Ok(Next::Tick(INTERVAL))
    }
}

impl Dispatcher {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            version: None,
            running: HashMap::new(),
        }
    }

    async fn store_cursors(&mut self) -> Result<()> {
        let reached = self
            .running
            .iter_mut()
            .map(|(key, it)| (*key, *it.reached.clone().lock(), it));
        let mut moved = Vec::from_iter(reached.filter(|(_, cursor, it)| *cursor != it.stored));
        for part in moved.chunks_mut(MAX_ADVANCES) {
            let advances = Vec::from_iter(part.iter().map(|(key, cursor, it)| Advance {
                webhook_id: key.webhook,
                bucket_id: key.bucket.0,
                delivery_id: it.id,
                cursor: Some(*cursor),
            }));
            let request = AdvanceDeliveriesRequest { advances };
            self.runner
                .propose_checked(Body::AdvanceDeliveries(request))
                .await?;
            for (_, cursor, it) in part {
                it.stored = *cursor;
            }
        }
        Ok(())
    }

    /// Gives each delivery a courier. New settings of a webhook replace its couriers.
    async fn reload(&mut self, gate: &CancellationToken) -> Result<()> {
        let leader = self.runner.leader.clone();
        let found = leader.read(|store| {
            let (rows, mut found) = (&store.view(), Vec::new());
            for (name, row) in webhooks::all(rows)? {
                found.push((webhooks::deliveries(rows, &row)?, name, row));
            }
            Ok(found)
        });
        let mut current = HashSet::new();
        for (deliveries, name, row) in found.await? {
            let known = self
                .running
                .values()
                .find(|it| it.outlet.row == row)
                .map(|it| it.outlet.clone());
            let outlet = known.unwrap_or_else(|| Arc::new(Outlet::new(name, row)));
            for (key, delivery) in deliveries {
                current.insert(key);
                let old = self.running.get(&key);
                if old.is_some_and(|it| it.id == delivery.id && Arc::ptr_eq(&it.outlet, &outlet)) {
                    continue;
                }
                let (stored, stop) = (delivery.cursor.unwrap_or_default(), gate.child_token());
                let reached = Arc::new(Mutex::new(stored));
                let running = Running {
                    id: delivery.id,
                    outlet: outlet.clone(),
                    reached: reached.clone(),
                    stored,
                    _stop: stop.clone().drop_guard(),
                };
                self.running.insert(key, running);
                let courier = Courier::new(
                    self.runner.clone(),
                    outlet.clone(),
                    (key, delivery.id),
                    reached,
                );
                supervisor::spawn(
                    "webhook-courier",
                    stop.run_until_cancelled_owned(courier.run()),
                );
            }
        }
        self.running.retain(|key, _| current.contains(key));
        leader
            .delivery_errors
            .retain(|key, _| current.contains(key));
        Ok(())
    }
}
