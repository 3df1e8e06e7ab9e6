#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::task::Poll;

use futures::poll;
use ozone_common::clock::ManualClock;

use super::*;

const FILE: u64 = 42;

fn change() -> Vec<Change> {
    vec![Change {
        object_id: FILE,
        ..Default::default()
    }]
}

pub(super) async fn renew(
    leases: &Leases,
    clock: &ManualClock,
    session: u64,
    seen: u64,
) -> RenewLeasesResponse {
    let request = RenewLeasesRequest {
        session,
        acked_seq: seen,
        returned_seq: Some(seen),
        ..Default::default()
    };
    let mut response = Box::pin(leases.renew(&request, true));
    match poll!(&mut response) {
        Poll::Ready(response) => response,
        Poll::Pending => {
            clock.advance(POLL_TIMEOUT);
            response.await
        }
    }
}

pub(super) fn leases() -> (Arc<ManualClock>, Leases) {
    let clock = Arc::new(ManualClock::new(1_000_000));
    (clock.clone(), Leases::new(clock))
}

/// Registers a session and acknowledges its initial cache reset. Returns the last sequence number.
pub(super) async fn attach(leases: &Leases, clock: &ManualClock, session: u64) -> u64 {
    let first = renew(leases, clock, session, 0).await;
    assert!(first.invalidate_all);
    let quiet = renew(leases, clock, session, first.seq).await;
    assert!(!quiet.invalidate_all && quiet.invalidations.is_empty());
    quiet.seq
}

#[tokio::test]
async fn a_change_waits_until_every_holder_acknowledges() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
    let mut changing = Box::pin(leases.changed(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    let renewal = renew(&leases, &clock, 7, seen).await;
    assert_eq!(renewal.invalidations, change());
    assert!(poll!(&mut changing).is_pending());
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut changing).is_ready());
}

#[tokio::test]
async fn a_session_that_becomes_a_holder_during_an_announcement_does_not_count_as_notified() {
    let (clock, leases) = leases();
    attach(&leases, &clock, 7).await;
    attach(&leases, &clock, 9).await;
    let read_stamp = leases.read_stamp();
    assert!(leases.grant(7, read_stamp, &[FILE]));
    let mut unlink = change();
    unlink[0].unlinked = true;
    let mut notified = Box::pin(leases.announce(unlink, 8, |_, _| Some(Notice::Awaited)));
    assert!(poll!(&mut notified).is_pending());
    leases.grant(9, read_stamp, &[FILE]);
    assert!(leases.holders(FILE).eq([7, 9]));
    clock.advance(LEASE_DURATION);
    assert_eq!(notified.await, BTreeSet::from([(7, FILE)]));
}

#[tokio::test]
async fn a_change_does_not_wait_for_its_author() {
    let (clock, leases) = leases();
    attach(&leases, &clock, 7).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
    assert!(poll!(Box::pin(leases.changed(change(), 7))).is_ready());
}

#[tokio::test]
async fn a_silent_holder_expires_and_must_reset_its_cache() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
    let mut changing = Box::pin(leases.changed(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    clock.advance(LEASE_DURATION);
    changing.await;
    assert!(!leases.grant(7, leases.read_stamp(), &[FILE]));
    assert!(renew(&leases, &clock, 7, seen).await.invalidate_all);
}

#[tokio::test]
async fn an_object_that_changed_after_the_read_is_not_leased() {
    let (clock, leases) = leases();
    attach(&leases, &clock, 7).await;
    let read_stamp = leases.read_stamp();
    leases.changed(change(), 8).await;
    assert!(!leases.grant(7, read_stamp, &[FILE]));
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn a_session_that_never_renewed_gets_no_leases() {
    let (_, leases) = leases();
    assert!(!leases.grant(7, leases.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn closing_a_session_wakes_its_waiters() {
    let (clock, leases) = leases();
    attach(&leases, &clock, 7).await;
    leases.grant(7, leases.read_stamp(), &[FILE]);
    let mut changing = Box::pin(leases.changed(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    leases.session_closed(7);
    changing.await;
}

#[tokio::test]
async fn no_change_is_acknowledged_during_the_grace_period() {
    let (clock, leases) = leases();
    leases.take_over(&[7], clock.monotonic());
    let mut changing = Box::pin(leases.changed(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    let renewal = renew(&leases, &clock, 7, 3).await;
    assert!(renewal.invalidate_all);
    assert!(poll!(&mut changing).is_pending());
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut changing).is_ready());

    let leases = Leases::new(clock.clone());
    leases.take_over(&[7], clock.monotonic());
    let mut changing = Box::pin(leases.changed(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    clock.advance(LEASE_DURATION);
    changing.await;
}

#[tokio::test]
async fn a_queue_overflow_becomes_a_cache_reset() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    leases.grant(7, leases.read_stamp(), &[FILE]);
    let many = change().into_iter().cycle().take(20_000).collect();
    let mut changing = Box::pin(leases.changed(many, 8));
    assert!(poll!(&mut changing).is_pending());
    let renewal = renew(&leases, &clock, 7, seen).await;
    assert!(renewal.invalidate_all && renewal.invalidations.is_empty());
    renew(&leases, &clock, 7, renewal.seq).await;
    changing.await;
}

#[tokio::test]
async fn a_change_waits_for_a_pending_cache_reset() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
    leases.holder(7).unwrap().invalidate_all();
    assert!(!leases.grant(7, leases.read_stamp(), &[FILE + 1]));
    let mut changing = Box::pin(leases.changed(change(), 8));
    assert!(
        poll!(&mut changing).is_pending(),
        "the cache is still in use"
    );
    let renewal = renew(&leases, &clock, 7, seen).await;
    assert!(renewal.invalidate_all);
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut changing).is_ready());
    assert!(leases.holders(FILE).next().is_none());
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn a_session_is_notified_about_objects_that_it_read_during_a_cache_reset() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE, FILE + 1]));
    leases.holder(7).unwrap().invalidate_all();
    let reset = renew(&leases, &clock, 7, seen).await;
    assert!(!leases.grant(7, leases.read_stamp(), &[FILE, FILE + 2]));
    renew(&leases, &clock, 7, reset.seq).await;
    let held = [FILE, FILE + 1, FILE + 2].map(|object| leases.holders(object).count());
    assert_eq!(held, [1, 0, 1]);
    assert!(poll!(Box::pin(leases.changed(change(), 8))).is_pending());
}

#[tokio::test]
async fn the_grace_period_does_not_wait_for_the_author() {
    let (clock, leases) = leases();
    leases.take_over(&[7], clock.monotonic());
    assert!(poll!(Box::pin(leases.changed(change(), 7))).is_ready());
}

#[tokio::test]
async fn a_cache_reset_is_acknowledged_once() {
    let (clock, leases) = leases();
    let acks_reset = |seen| {
        leases.acks_reset(&RenewLeasesRequest {
            session: 7,
            acked_seq: seen,
            ..Default::default()
        })
    };
    let seen = attach(&leases, &clock, 7).await;
    assert!(!acks_reset(seen), "already acknowledged");
    leases.holder(7).unwrap().invalidate_all();
    let renewal = renew(&leases, &clock, 7, seen).await;
    assert!(!acks_reset(seen) && acks_reset(renewal.seq));
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(!acks_reset(renewal.seq));
}

#[tokio::test]
async fn invalidation_works_after_the_leaders_clock_is_set_back() {
    let (clock, leases) = leases();
    leases.take_over(&[7], clock.monotonic());
    let seen = attach(&leases, &clock, 7).await;
    clock.set_wall_ms(500_000);
    let leases = Leases::new(clock.clone());
    leases.take_over(&[7], clock.monotonic());
    let renewal = renew(&leases, &clock, 7, seen).await;
    assert!(renewal.invalidate_all);
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
    assert!(poll!(Box::pin(leases.changed(change(), 8))).is_pending());
}

#[tokio::test]
async fn acknowledging_the_maximum_sequence_number_does_not_overflow() {
    let (clock, leases) = leases();
    leases.take_over(&[], clock.monotonic());
    let renewal = renew(&leases, &clock, 7, u64::MAX).await;
    renew(&leases, &clock, 7, renewal.seq).await;
    leases.grant(7, leases.read_stamp(), &[FILE]);
    let _polled = poll!(Box::pin(leases.changed(change(), 8)));
    leases.session_closed(7);
}

#[tokio::test]
async fn a_number_of_an_earlier_leader_acknowledges_nothing() {
    let (clock, leases) = leases();
    leases.take_over(&[7], clock.monotonic());
    let reset = renew(&leases, &clock, 7, 3).await;
    let again = renew(&leases, &clock, 7, reset.seq + SEQUENCE_GAP).await;
    assert!(again.invalidate_all);
    renew(&leases, &clock, 7, again.seq).await;
    assert!(leases.grant(7, leases.read_stamp(), &[FILE]));
    assert!(poll!(Box::pin(leases.changed(change(), 8))).is_pending());
}

#[tokio::test]
async fn the_grace_period_lasts_while_a_session_sends_its_queue() {
    let (clock, leases) = leases();
    leases.take_over(&[7], clock.monotonic());
    let mut reading = Box::pin(leases.enter(vec![FILE], 8));
    let mut renewal = RenewLeasesResponse::default();
    for _ in 0..4 {
        clock.advance(LEASE_DURATION / 2);
        renewal = renew(&leases, &clock, 7, 3).await;
        assert!(poll!(&mut reading).is_pending());
    }
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut reading).is_ready());
}

#[tokio::test]
async fn reads_wait_for_the_buffered_changes_of_others_and_writes_also_for_their_caches() {
    let (clock, leases) = leases();
    leases.take_over(&[7, 8], clock.monotonic());
    let mut reading = Box::pin(leases.enter_to_read(vec![FILE], 8));
    let mut writing = Box::pin(leases.enter(vec![FILE], 8));
    let reset = renew(&leases, &clock, 7, 3).await;
    for (flushed_seq, is_current) in [(3, false), (reset.seq, true)] {
        let request = RenewLeasesRequest {
            session: 7,
            acked_seq: 3,
            flushed_seq,
            ..Default::default()
        };
        leases.renew(&request, true).await;
        assert_eq!(poll!(&mut reading).is_ready(), is_current);
    }
    assert!(poll!(&mut writing).is_pending());
    renew(&leases, &clock, 7, reset.seq).await;
    assert!(poll!(&mut writing).is_ready());
}
