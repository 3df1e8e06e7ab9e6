//! The faults of the network.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::{is_due_before, outage};
use crate::hosts::{DATANODES, Host, OMS, SCMS};
use crate::kernel::{one_in, pick};
use crate::network::{self, Quality};
use crate::plan::{Fault, Plan};
use crate::trace;

/// Partitions and degrades the network until the time `end`. Only the lasting faults remain on return.
pub(super) async fn disturb(plan: &Plan, end: Duration) {
    let mut usual = Quality::GOOD;
    if plan.injects(Fault::LastingDelays) {
        usual.max_delay_ms = 350;
    }
    if plan.injects(Fault::LastingNarrowLinks) {
        usual.bytes_per_second = Some(50_000);
    }
    network::set_quality(usual);
    while is_due_before(1500, end).await {
        network::set_quality(degrade(plan, usual));
        if plan.injects(Fault::Partition) && !one_in(3) {
            network::set_cuts(partition(plan));
        }
        sleep(outage()).await;
        trace::event("heal", "the network");
        network::set_quality(usual);
        network::set_cuts(BTreeSet::new());
    }
}

fn degrade(plan: &Plan, mut quality: Quality) -> Quality {
    let occurs = |fault| plan.injects(fault) && one_in(3);
    if occurs(Fault::Delay) {
        quality.max_delay_ms += pick(&[20, 150]);
        trace::event("delays", format_args!("{quality:?}"));
    }
    if occurs(Fault::NarrowLinks) {
        quality
            .bytes_per_second
            .get_or_insert(pick(&[200_000, 2_000_000]));
        trace::event("narrow links", format_args!("{quality:?}"));
    }
    if occurs(Fault::Reset) {
        quality.reset_one_in = Some(pick(&[100, 15]));
    }
    quality
}

/// Separates one server from its group, from one member, or from all hosts, in one direction or in both.
fn partition(plan: &Plan) -> BTreeSet<(Host, Host)> {
    let group = pick(&[&OMS[..], &OMS, &SCMS, &DATANODES[..plan.datanodes]]);
    let victim = pick(group);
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
