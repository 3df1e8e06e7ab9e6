//! Idle groups: their wake-ups, and their return to the usual pace.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ozone_common::clock::{TICK, tick};

use crate::harness::{Cluster, Member, eventually};
use crate::service::{id, three};

async fn wait_until_idle(cluster: &Cluster) {
    eventually("an idle group", async || {
        let is_idle = |member: &Member| member.group(id()).is_idle();
        cluster.members[..3].iter().all(is_idle).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_member_wakes_a_few_times_in_each_tick() {
    const TICKS: u64 = 8;
    const PER_MEMBER_AND_TICK: u64 = 8;
    let cluster = three().await;
    let wake_ups = || {
        cluster.members[..3]
            .iter()
            .map(Member::wake_ups)
            .sum::<u64>()
    };
    // A busy host delays answers, which ends the idle state.
    eventually("few wake-ups", async || {
        wait_until_idle(&cluster).await;
        tick(TICK).await;
        let before = wake_ups();
        for _ in 0..TICKS {
            tick(TICK).await;
        }
        let count = wake_ups() - before;
        println!("{count} wake-ups in {TICKS} ticks");
        (count <= 3 * TICKS * PER_MEMBER_AND_TICK).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_ends_the_idle_state_and_a_dead_leader_is_replaced() {
    for offset in [0, 1] {
        let mut cluster = three().await;
        wait_until_idle(&cluster).await;
        let dead = (cluster.leader(id()).await + offset) % 3;
        cluster.members[dead].kill().await;
        eventually("the usual pace", async || {
            let is_idle = |n: usize| cluster.members[(dead + n) % 3].group(id()).is_idle();
            (!is_idle(1) && !is_idle(2)).then_some(())
        })
        .await;
        cluster.put(id(), "after", "1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_do_not_wake_the_task_that_waits_for_a_failure() {
    const ENTRIES: u32 = 40;
    let cluster = three().await;
    let follower = (cluster.leader(id()).await + 1) % 3;
    let polls = Arc::new(AtomicU32::new(0));
    let (group, counted) = (cluster.members[follower].group(id()).clone(), polls.clone());
    tokio::spawn(async move {
        let mut failed = pin!(group.failed());
        poll_fn(|context| {
            counted.fetch_add(1, Ordering::Relaxed);
            failed.as_mut().poll(context)
        })
        .await
    });
    for n in 0..ENTRIES {
        cluster.put(id(), "key", &n.to_string()).await;
    }
    let polls = polls.load(Ordering::Relaxed);
    assert!(polls < ENTRIES / 4, "{polls}");
}
