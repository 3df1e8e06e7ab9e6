//! The faults of processes and of their disks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{is_due_before, outage};
use crate::hosts::{GATEWAY, SCMS};
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::plan::{Fault, Plan};
use crate::server::Server;
use crate::trace;

/// How long a power cut waits for an fsync to interrupt.
const SYNC_WAIT: Duration = Duration::from_millis(500);
const SLOW_SYNC_MS: u64 = 400;
const WRONG_CLOCK: Duration = Duration::from_hours(40 * 24);

/// The faults that destroy no acknowledged data.
const HARMLESS: [Fault; 7] = {
    use Fault::*;
    [
        Kill,
        PowerCut,
        PowerCut,
        Stop,
        Pause,
        SlowDisk,
        ClockDaysAhead,
    ]
};

/// Injects faults into the servers of one kind until the time `end`. All run again on return.
///
/// At most one of `losses` occurs, once. Two servers acknowledge a write, so a second loss could destroy it.
pub(super) async fn disturb(plan: &Plan, group: &mut [Server], losses: &[Fault], end: Duration) {
    let mut loss = plan.pick_fault(losses);
    // At first there is little to lose.
    let (size, loss_time) = (group.len(), end - up_to_ms(6000));
    // A single server has no peer that hides its outage from the workload.
    let max_gap_ms = if size == 1 {
        10_000
    } else {
        pick(&[1500, 1500, 4000])
    };
    while size > 0 && is_due_before(max_gap_ms, end).await {
        group.rotate_left(below(size as u64) as usize);
        // SCM 1 has the only copy of the root key.
        let may_lose = kernel::now() >= loss_time && group[0].host != SCMS[0];
        if let Some(loss) = loss.take_if(|_| may_lose) {
            inject(loss, &mut group[0]).await;
        } else if let Some(fault) = plan.pick_fault(&HARMLESS) {
            let victims = group.iter_mut().take(pick(&[1, 1, 1, 1, 2, size]));
            join_all(victims.map(|server| inject(fault, server))).await;
        }
    }
}

async fn inject(fault: Fault, server: &mut Server) {
    let (duration, timing) = (outage(), server.disk.timing.clone());
    match fault {
        Fault::Kill => server.kill(),
        Fault::PowerCut => {
            if one_in(2)
                && timeout(SYNC_WAIT, timing.sync_started.notified())
                    .await
                    .is_ok()
            {
                trace::event("interrupted fsync", server.host);
            }
            server.cut_power();
        }
        Fault::Stop => server.stop().await,
        Fault::LostDisk | Fault::LostDatanode => server.lose_disk(),
        Fault::FlippedBit => return server.flip_bit(),
        Fault::Pause => {
            server.pause(duration);
            return sleep(duration).await;
        }
        Fault::SlowDisk => {
            trace::event("slow disk", server.host);
            let usual = timing
                .max_sync_ms
                .fetch_max(SLOW_SYNC_MS, Ordering::Relaxed);
            sleep(duration).await;
            return timing.max_sync_ms.store(usual, Ordering::Relaxed);
        }
        // The gateway would be right to refuse all signatures.
        Fault::ClockDaysAhead if server.host == GATEWAY => return,
        Fault::ClockDaysAhead => {
            server.kill();
            trace::event("wrong clock", server.host);
            server.start_ahead(WRONG_CLOCK);
            // Long enough to become the leader.
            sleep(duration + up_to_ms(3000)).await;
            server.kill();
        }
        _ => unreachable!("{fault:?} is no fault of a server"),
    }
    sleep(duration).await;
    server.start();
}
