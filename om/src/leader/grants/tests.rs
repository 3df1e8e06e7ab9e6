#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::task::Poll;

use futures::{FutureExt, poll};
use ozone_common::clock::ManualClock;
use ozone_proto::namespace::BucketIds;

use ozone_model::prefixes::NEW_RIGHTS;

use super::*;

const FILE: u64 = 42;

fn change() -> Vec<Change> {
    vec![Change {
        object_id: FILE,
        ..Default::default()
    }]
}

pub(super) async fn renew(
    grants: &Grants,
    clock: &ManualClock,
    session: u64,
    seen: u64,
) -> RenewLeasesResponse {
    let request = RenewLeasesRequest {
        session,
        acked_seq: seen,
        ..Default::default()
    };
    let mut response = Box::pin(grants.renew(&request, true));
    match poll!(&mut response) {
        Poll::Ready(response) => response,
        Poll::Pending => {
            clock.advance(POLL_TIMEOUT);
            response.await
        }
    }
}

pub(super) fn grants() -> (Arc<ManualClock>, Grants) {
    let clock = Arc::new(ManualClock::new(1_000_000));
    (clock.clone(), Grants::new(clock))
}

/// Takes over sessions whose rows list `buckets`.
pub(super) fn take_over(grants: &Grants, sessions: &[u64], buckets: Option<&[u64]>) {
    let row = |id: &u64| SessionRow {
        id: *id,
        delegated_buckets: buckets.map(|ids| BucketIds { ids: ids.to_vec() }),
        ..Default::default()
    };
    let rows: Vec<_> = sessions.iter().map(row).collect();
    grants.take_over(&Vec::from_iter(&rows), grants.clock.monotonic());
}

/// Registers a session and acknowledges its initial cache reset. Returns the last sequence number.
pub(super) async fn attach(grants: &Grants, clock: &ManualClock, session: u64) -> u64 {
    grants.session_opened(session);
    let first = renew(grants, clock, session, 0).await;
    assert!(first.invalidate_all);
    let quiet = renew(grants, clock, session, first.seq).await;
    assert!(!quiet.invalidate_all && quiet.invalidations.is_empty());
    quiet.seq
}

#[tokio::test]
async fn a_change_waits_until_every_holder_acknowledges() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    let mut changing = Box::pin(grants.applied(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert_eq!(renewal.invalidations, change());
    assert!(poll!(&mut changing).is_pending());
    renew(&grants, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut changing).is_ready());
}

#[tokio::test]
async fn a_session_that_becomes_a_holder_during_an_announcement_does_not_count_as_notified() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 7).await;
    attach(&grants, &clock, 9).await;
    let read_stamp = grants.read_stamp();
    assert!(grants.lease(7, read_stamp, &[FILE]));
    let mut unlink = change();
    unlink[0].unlinked = true;
    let mut notified = Box::pin(grants.announce(unlink, 8, |_, _| Some(Notice::Awaited)));
    assert!(poll!(&mut notified).is_pending());
    grants.lease(9, read_stamp, &[FILE]);
    assert!(grants.holders(FILE).eq([7, 9]));
    clock.advance(LEASE_DURATION);
    assert_eq!(notified.await, BTreeSet::from([(7, FILE)]));
}

#[tokio::test]
async fn a_change_does_not_wait_for_its_author() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    assert!(poll!(Box::pin(grants.applied(change(), 7))).is_ready());
}

#[tokio::test]
async fn a_late_holder_gets_its_lease_after_it_has_acknowledged_the_notices_that_it_missed() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    let mut changing = Box::pin(grants.applied(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    clock.advance(LEASE_DURATION);
    changing.await;
    assert!(!grants.lease(7, grants.read_stamp(), &[FILE]));
    let [_, missed] = [
        renew(&grants, &clock, 7, seen).await,
        renew(&grants, &clock, 7, seen).await,
    ];
    assert_eq!((missed.invalidate_all, missed.lease_ms), (false, 0));
    assert_eq!(missed.invalidations, change());
    let before = clock.monotonic();
    assert!(renew(&grants, &clock, 7, missed.seq).await.lease_ms > 0);
    assert_eq!(clock.monotonic(), before, "the reply waits for nothing");
}

#[tokio::test]
async fn a_holder_whose_grants_were_dropped_must_reset_its_cache() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    clock.advance(LEASE_DURATION);
    grants.forget_expired(7);
    assert!(grants.holders(FILE).next().is_none());
    assert!(renew(&grants, &clock, 7, seen).await.invalidate_all);
}

#[tokio::test]
async fn a_server_that_takes_a_mount_over_must_reset_its_cache() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 7).await;
    clock.advance(LEASE_DURATION);
    assert!(renew(&grants, &clock, 7, 0).await.invalidate_all);
}

#[tokio::test]
async fn a_resting_session_delays_no_change_and_is_woken_only_by_urgent_notices() {
    let (clock, grants) = grants();
    let request = RenewLeasesRequest {
        session: 7,
        acked_seq: attach(&grants, &clock, 7).await,
        is_resting: true,
        ..Default::default()
    };
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    let mut last = Box::pin(grants.renew(&request, true));
    assert!(poll!(&mut last).is_pending());
    clock.advance(LEASE_DURATION);
    assert_eq!(last.await.lease_ms, 0);

    let mut resting = Box::pin(grants.renew(&request, true));
    assert!(poll!(&mut resting).is_pending());
    let author = Author {
        session: 0,
        caches_old_state: false,
    };
    assert!(poll!(Box::pin(grants.revoke(&change(), author))).is_ready());
    clock.advance(REST_TIMEOUT / 2);
    assert!(poll!(&mut resting).is_pending());
    assert_eq!(grants.held_by(7).age, Duration::ZERO);
    grants.send_recall(7, vec![FILE]);
    let woken = resting.await;
    assert_eq!(
        (
            woken.lease_ms,
            woken.invalidations.len(),
            woken.recalls.len()
        ),
        (0, 1, 1)
    );
}

#[tokio::test]
async fn a_resting_session_gets_one_notice_for_all_changes_of_a_directory_before_its_next_lease() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    clock.advance(LEASE_DURATION);
    let request = RenewLeasesRequest {
        session: 7,
        acked_seq: seen,
        is_resting: true,
        ..Default::default()
    };
    assert!(poll!(Box::pin(grants.renew(&request, true))).is_pending());
    let author = Author {
        session: 0,
        caches_old_state: false,
    };
    assert!(!grants.lease(7, grants.read_stamp(), &[FILE + 1]));
    for (object_id, name) in [(FILE, &b"one"[..]), (FILE, b"two"), (FILE + 1, NEW_RIGHTS)] {
        let created = Change {
            object_id,
            name: name.into(),
            ..Default::default()
        };
        drop(grants.revoke(&[created], author).await);
    }
    assert!(grants.listeners(FILE).next().is_none() && grants.holders(FILE).eq([7]));
    let woken = renew(&grants, &clock, 7, seen).await;
    assert_eq!((woken.lease_ms, woken.invalidations.len()), (0, 2));
    assert!(woken.invalidations[0].all_names && woken.invalidations[1].name == NEW_RIGHTS);
}

#[tokio::test]
async fn a_new_leader_resets_a_resting_session_at_its_next_call_and_rests_grow_with_the_mounts() {
    let (clock, grants) = grants();
    (1..=1000).for_each(|session| grants.session_opened(session));
    let request = RenewLeasesRequest {
        session: 7,
        acked_seq: 3,
        is_resting: true,
        ..Default::default()
    };
    // The session waits for as long as it was last told.
    for held in [REST_TIMEOUT, REST_PER_MOUNT * 1000] {
        let mut resting = Box::pin(grants.renew(&request, true));
        assert!(poll!(&mut resting).is_pending());
        clock.advance(held - POLL_TIMEOUT);
        assert!(poll!(&mut resting).is_pending() && grants.is_resting(7));
        clock.advance(POLL_TIMEOUT);
        let reply = resting.await;
        assert!(!reply.invalidate_all);
        assert_eq!((reply.seq, reply.lease_ms, reply.rest_ms), (3, 0, 16_000));
    }
    assert!(renew(&grants, &clock, 7, 3).await.invalidate_all);
}

#[tokio::test]
async fn an_object_that_changed_after_the_read_is_not_leased() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 7).await;
    let read_stamp = grants.read_stamp();
    grants.applied(change(), 8).await;
    assert!(!grants.lease(7, read_stamp, &[FILE]));
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn a_session_that_never_renewed_gets_no_leases() {
    let (_, grants) = grants();
    assert!(!grants.lease(7, grants.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn closing_a_session_wakes_its_waiters() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 7).await;
    grants.lease(7, grants.read_stamp(), &[FILE]);
    let mut changing = Box::pin(grants.applied(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    grants.session_closed(7);
    changing.await;
}

#[tokio::test]
async fn no_change_is_acknowledged_during_the_grace_period() {
    let (clock, grants) = grants();
    take_over(&grants, &[7], Some(&[]));
    let mut changing = Box::pin(grants.applied(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    let renewal = renew(&grants, &clock, 7, 3).await;
    assert!(renewal.invalidate_all);
    assert!(poll!(&mut changing).is_pending());
    renew(&grants, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut changing).is_ready());

    let grants = Grants::new(clock.clone());
    take_over(&grants, &[7], Some(&[]));
    let mut changing = Box::pin(grants.applied(change(), 8));
    assert!(poll!(&mut changing).is_pending());
    clock.advance(LEASE_DURATION);
    changing.await;
}

#[tokio::test]
async fn a_queue_overflow_becomes_a_cache_reset() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    grants.lease(7, grants.read_stamp(), &[FILE]);
    let many = change().into_iter().cycle().take(20_000).collect();
    let mut changing = Box::pin(grants.applied(many, 8));
    assert!(poll!(&mut changing).is_pending());
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert!(renewal.invalidate_all && renewal.invalidations.is_empty());
    renew(&grants, &clock, 7, renewal.seq).await;
    changing.await;
}

#[tokio::test]
async fn a_change_waits_for_a_pending_cache_reset() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    grants.holder(7).unwrap().invalidate_all();
    assert!(!grants.lease(7, grants.read_stamp(), &[FILE + 1]));
    let mut changing = Box::pin(grants.applied(change(), 8));
    assert!(
        poll!(&mut changing).is_pending(),
        "the cache is still in use"
    );
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert!(renewal.invalidate_all);
    renew(&grants, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut changing).is_ready());
    assert!(grants.holders(FILE).next().is_none());
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn a_session_is_notified_about_objects_that_it_read_during_a_cache_reset() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE, FILE + 1]));
    grants.holder(7).unwrap().invalidate_all();
    let reset = renew(&grants, &clock, 7, seen).await;
    assert!(!grants.lease(7, grants.read_stamp(), &[FILE, FILE + 2]));
    renew(&grants, &clock, 7, reset.seq).await;
    let held = [FILE, FILE + 1, FILE + 2].map(|object| grants.holders(object).count());
    assert_eq!(held, [1, 0, 1]);
    assert!(poll!(Box::pin(grants.applied(change(), 8))).is_pending());
}

#[tokio::test]
async fn the_grace_period_does_not_wait_for_the_author() {
    let (_, grants) = grants();
    take_over(&grants, &[7], Some(&[]));
    assert!(poll!(Box::pin(grants.applied(change(), 7))).is_ready());
}

#[tokio::test]
async fn a_cache_reset_is_acknowledged_once() {
    let (clock, grants) = grants();
    let acks_reset = |seen| {
        grants.acks_reset(&RenewLeasesRequest {
            session: 7,
            acked_seq: seen,
            ..Default::default()
        })
    };
    let seen = attach(&grants, &clock, 7).await;
    assert!(!acks_reset(seen), "already acknowledged");
    grants.holder(7).unwrap().invalidate_all();
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert!(!acks_reset(seen) && acks_reset(renewal.seq));
    renew(&grants, &clock, 7, renewal.seq).await;
    assert!(!acks_reset(renewal.seq));
}

#[tokio::test]
async fn invalidation_works_after_the_leaders_clock_is_set_back() {
    let (clock, grants) = grants();
    take_over(&grants, &[7], Some(&[]));
    let seen = attach(&grants, &clock, 7).await;
    clock.set_wall_ms(500_000);
    let grants = Grants::new(clock.clone());
    take_over(&grants, &[7], Some(&[]));
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert!(renewal.invalidate_all);
    renew(&grants, &clock, 7, renewal.seq).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    assert!(poll!(Box::pin(grants.applied(change(), 8))).is_pending());
}

#[tokio::test]
async fn the_late_acknowledgement_of_a_reset_does_not_count_for_the_next_leader() {
    let (clock, fast) = grants();
    take_over(&fast, &[7], Some(&[5]));
    let seen = attach(&fast, &clock, 7).await;
    let mut resets = Vec::new();
    let [_, last] = [500_000, 501_000].map(|wall_ms| {
        clock.set_wall_ms(wall_ms);
        let grants = Grants::new(clock.clone());
        take_over(&grants, &[7], Some(&[5]));
        resets.push(renew(&grants, &clock, 7, seen).now_or_never().unwrap());
        grants
    });
    let reply = renew(&last, &clock, 7, resets[0].seq).await;
    assert!(reply.invalidate_all && reply.recalls.iter().any(|it| it.is_inherited));
}

#[tokio::test]
async fn acknowledging_the_maximum_sequence_number_does_not_overflow() {
    let (clock, grants) = grants();
    take_over(&grants, &[], Some(&[]));
    let renewal = renew(&grants, &clock, 7, u64::MAX).await;
    renew(&grants, &clock, 7, renewal.seq).await;
    grants.lease(7, grants.read_stamp(), &[FILE]);
    let _polled = poll!(Box::pin(grants.applied(change(), 8)));
    grants.session_closed(7);
}

#[tokio::test]
async fn a_number_of_an_earlier_leader_acknowledges_nothing() {
    let (clock, grants) = grants();
    take_over(&grants, &[7], Some(&[]));
    let reset = renew(&grants, &clock, 7, 3).await;
    let again = renew(&grants, &clock, 7, reset.seq + SEQUENCE_GAP).await;
    assert!(again.invalidate_all);
    renew(&grants, &clock, 7, again.seq).await;
    assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    assert!(poll!(Box::pin(grants.applied(change(), 8))).is_pending());
}

#[tokio::test]
async fn the_grace_period_lasts_while_a_session_drops_its_cache() {
    let (clock, grants) = grants();
    take_over(&grants, &[7], Some(&[]));
    let mut reading = Box::pin(grants.enter(vec![FILE], 8));
    let mut renewal = RenewLeasesResponse::default();
    for _ in 0..4 {
        clock.advance(LEASE_DURATION / 2);
        renewal = renew(&grants, &clock, 7, 3).await;
        assert!(poll!(&mut reading).is_pending());
    }
    renew(&grants, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut reading).is_ready());
}

#[test]
fn a_new_leader_reports_the_buckets_of_a_mount_that_it_has_not_heard_from() {
    let (_, grants) = grants();
    take_over(&grants, &[7], Some(&[5]));
    assert_eq!(grants.held_by(7).buckets, [5]);
}
