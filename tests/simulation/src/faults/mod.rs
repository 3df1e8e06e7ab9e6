//! Injects the faults of the plan. Each kind of server and the network have a sequence of their own, and these overlap.

mod links;
mod servers;

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::hosts::{OMS, SCMS};
use crate::kernel::{self, pick, up_to_ms};
use crate::plan::{Fault, Plan};
use crate::trace;

const LASTING_SYNC_MS: u64 = 1000;

/// Starts faults until the time `end`. Only the lasting ones remain on return.
pub(crate) async fn inject(plan: &Plan, cluster: &mut Cluster, admin: &Admin, end: Duration) {
    use Fault::{FlippedBit, LostDatanode, LostDisk};
    if plan.injects(Fault::LastingSlowDisks) {
        for timing in cluster.servers().map(|server| &server.disk.timing) {
            timing.max_sync_ms.store(LASTING_SYNC_MS, Ordering::Relaxed);
        }
    }
    tokio::join!(
        servers::disturb(plan, &mut cluster.scms, &[LostDisk], end),
        servers::disturb(plan, &mut cluster.oms, &[LostDisk], end),
        servers::disturb(
            plan,
            &mut cluster.datanodes,
            &[LostDatanode, FlippedBit],
            end
        ),
        servers::disturb(plan, &mut cluster.gateways, &[], end),
        links::disturb(plan, end),
        move_leaders(plan, admin, end),
    );
}

/// Waits for the time of the next fault, unless that is after `end`.
async fn is_due_before(max_gap_ms: u64, end: Duration) -> bool {
    let gap = up_to_ms(max_gap_ms);
    let is_due = kernel::now() + gap < end;
    if is_due {
        sleep(gap).await;
    }
    is_due
}

/// Returns a duration that is often shorter than an election timeout, and often longer.
fn outage() -> Duration {
    up_to_ms(pick(&[100, 1500, 3000]))
}

async fn move_leaders(plan: &Plan, admin: &Admin, end: Duration) {
    while plan.injects(Fault::Transfer) && is_due_before(4000, end).await {
        let to = pick(&pick(&[OMS, SCMS]));
        if admin.transfer_leadership(to).await {
            trace::event("transfer", to);
        }
    }
}
