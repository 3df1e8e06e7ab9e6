//! The faults of a run. The OMs, the SCMs and the network each have a sequence of their own, and these overlap.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::admin::Admin;
use crate::disk::FAST_SYNC_MS;
use crate::hosts::{Host, OMS, SCMS};
use crate::kernel::{self, one_in, pick, up_to_ms};
use crate::network::{self, Quality};
use crate::server::Server;
use crate::trace;

/// How long a power cut waits for an fsync to interrupt.
const SYNC_WAIT: Duration = Duration::from_millis(500);
const SLOW_SYNC_MS: u64 = 400;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    PowerCut,
    PowerCutInSync,
    Stop,
    Pause,
    SlowDisk,
}

/// Returns a duration that is often shorter than an election timeout, and often longer.
fn outage() -> Duration {
    up_to_ms(pick(&[100, 1500, 3000]))
}

/// Returns one member, or less often two or three.
fn some_of(group: [Host; 3]) -> Vec<Host> {
    let members = group.into_iter().cycle().skip(pick(&[0, 1, 2]));
    members.take(pick(&[1, 1, 1, 1, 2, 3])).collect()
}

/// Injects faults into one group until the time `end`. All its servers run again on return.
pub(crate) async fn disturb_servers(group: &mut [Server; 3], end: Duration) {
    use Fault::*;
    // A second loss could leave one voter of three. SCM 1 has the only copy of the root key.
    let mut may_lose_disk = true;
    while kernel::now() < end {
        sleep(up_to_ms(1500)).await;
        let server = &mut group[pick(&[0, 1, 2])];
        if may_lose_disk && server.host != SCMS[0] && one_in(12) {
            may_lose_disk = false;
            server.lose_disk();
            sleep(outage()).await;
            server.start();
            continue;
        }
        let fault = pick(&[Kill, PowerCut, PowerCutInSync, Stop, Pause, SlowDisk]);
        let victims = some_of(group.each_ref().map(|server| server.host));
        let victims = group.iter_mut().filter(|s| victims.contains(&s.host));
        join_all(victims.map(|server| inject(fault, server))).await;
    }
}

async fn inject(fault: Fault, server: &mut Server) {
    let (duration, timing) = (outage(), server.disk.timing.clone());
    match fault {
        Fault::Kill => server.kill(),
        Fault::PowerCut => server.cut_power(),
        Fault::PowerCutInSync => {
            if timeout(SYNC_WAIT, timing.sync_started.notified())
                .await
                .is_ok()
            {
                trace::event("interrupted fsync", server.host);
            }
            server.cut_power();
        }
        Fault::Stop => server.stop().await,
        Fault::Pause => {
            server.pause(duration);
            return sleep(duration).await;
        }
        Fault::SlowDisk => {
            trace::event("slow disk", server.host);
            timing.max_sync_ms.store(SLOW_SYNC_MS, Ordering::Relaxed);
            sleep(duration).await;
            return timing.max_sync_ms.store(FAST_SYNC_MS, Ordering::Relaxed);
        }
    }
    sleep(duration).await;
    server.start();
}

/// Partitions and degrades the network until the time `end`. It is healed on return.
pub(crate) async fn disturb_network(end: Duration) {
    while kernel::now() < end {
        sleep(up_to_ms(1500)).await;
        if one_in(2) {
            let quality = Quality {
                max_delay_ms: pick(&[2, 20, 150]),
                reset_one_in: pick(&[None, Some(100), Some(15)]),
            };
            trace::event("bad network", format_args!("{quality:?}"));
            network::set_quality(quality);
        }
        if !one_in(3) {
            network::set_cuts(partition());
        }
        sleep(outage()).await;
        trace::event("heal", "the network");
        network::set_quality(Quality::GOOD);
        network::set_cuts(BTreeSet::new());
    }
}

/// Separates one server from its group, from one member, or from all hosts, in one direction or in both.
fn partition() -> BTreeSet<(Host, Host)> {
    let group = pick(&[OMS, OMS, SCMS]);
    let victim = pick(&group);
    let mut others: Vec<_> = match one_in(3) {
        true => Host::all().collect(),
        false => group.into(),
    };
    others.retain(|other| *other != victim);
    if one_in(4) {
        others = vec![pick(&others)];
    }
    let (sends, receives) = pick(&[(false, false), (false, false), (true, false), (false, true)]);
    let kind = match sends || receives {
        true => "one-way partition",
        false => "partition",
    };
    let details = format_args!("{victim} and {others:?}: sends {sends}, receives {receives}");
    trace::event(kind, details);
    let outgoing = others.iter().filter(|_| !sends).map(|to| (victim, *to));
    let incoming = others.iter().filter(|_| !receives).map(|by| (*by, victim));
    outgoing.chain(incoming).collect()
}

/// Requests transfers of the leadership until the time `end`.
pub(crate) async fn move_leaders(admin: &Admin, end: Duration) {
    while kernel::now() < end {
        sleep(up_to_ms(4000)).await;
        let to = pick(&pick(&[OMS, SCMS]));
        if admin.transfer_leadership(to).await {
            trace::event("transfer", to);
        }
    }
}
