#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::task::Poll;

use futures::poll;
use ozone_common::clock::{Clock, ManualClock};
use ozone_proto::namespace::RenewLeasesRequest;

use super::*;
use crate::leader::leases::tests::{attach, leases, renew, renew_wanting};
use crate::leader::leases::{LEASE_DURATION, POLL_TIMEOUT};

const BUCKET: u64 = 5;
const FILE: u64 = 42;

fn recall() -> Vec<Change> {
    vec![Change {
        object_id: BUCKET,
        recall: true,
        ..Default::default()
    }]
}

/// Simulates a request that completes immediately.
async fn visit(leases: &Leases, session: u64) {
    drop(leases.enter(vec![BUCKET], session).await);
}

/// Delegates the bucket to session 7, and returns the session's last sequence number.
async fn own(leases: &Leases, clock: &ManualClock) -> u64 {
    let seen = attach(leases, clock, 7).await;
    let response = renew_wanting(leases, clock, 7, seen, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
    response.seq
}

fn renewals_of_a_lease() -> u32 {
    (LEASE_DURATION.as_millis() / POLL_TIMEOUT.as_millis()) as u32
}

#[tokio::test]
async fn a_bucket_is_delegated_after_other_clients_were_idle_for_a_lease() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    visit(&leases, 0).await;
    visit(&leases, 7).await;
    for _ in 0..renewals_of_a_lease() {
        let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
        assert!(response.delegated_buckets.is_empty());
    }
    let before = clock.monotonic();
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
    assert_eq!(clock.monotonic(), before, "the grant is immediate");
    let response = renew(&leases, &clock, 7, seen).await;
    assert_eq!(
        response.delegated_buckets,
        [BUCKET],
        "the delegation persists"
    );
}

#[tokio::test]
async fn a_bucket_has_one_owner() {
    let (clock, leases) = leases();
    let other = attach(&leases, &clock, 8).await;
    own(&leases, &clock).await;
    let response = renew_wanting(&leases, &clock, 8, other, &[BUCKET]).await;
    assert!(response.delegated_buckets.is_empty());
}

#[tokio::test]
async fn a_session_without_a_valid_lease_gets_no_delegation() {
    let (clock, leases) = leases();
    let first = renew_wanting(&leases, &clock, 7, 0, &[BUCKET]).await;
    assert!(first.invalidate_all && first.delegated_buckets.is_empty());
}

#[tokio::test]
async fn an_active_request_prevents_the_grant() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, 7).await;
    let inside = leases.enter(vec![BUCKET], 0).await;
    for _ in 0..3 * renewals_of_a_lease() {
        let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
        assert!(response.delegated_buckets.is_empty());
    }
    drop(inside);
    for _ in 0..renewals_of_a_lease() {
        let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
        assert!(response.delegated_buckets.is_empty());
    }
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
}

#[tokio::test]
async fn disabling_delegations_recalls_them() {
    let (clock, leases) = leases();
    let seen = own(&leases, &clock).await;
    let request = |seen| RenewLeasesRequest {
        session: 7,
        acked_seq: seen,
        requested_buckets: vec![BUCKET],
        ..Default::default()
    };
    let renewal = leases.renew(&request(seen), false).await;
    assert_eq!(renewal.invalidations, recall());
    assert!(renewal.delegated_buckets.is_empty());
    let request = request(renewal.seq);
    let mut refused = Box::pin(leases.renew(&request, false));
    assert!(poll!(&mut refused).is_pending(), "no pending invalidations");
    clock.advance(POLL_TIMEOUT);
    assert!(refused.await.delegated_buckets.is_empty());
    let response = renew_wanting(&leases, &clock, 7, renewal.seq, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
}

#[tokio::test]
async fn a_foreign_request_waits_until_the_recall_is_acknowledged() {
    let (clock, leases) = leases();
    let seen = own(&leases, &clock).await;
    let mut first = Box::pin(leases.enter(vec![BUCKET], 8));
    let mut second = Box::pin(leases.enter(vec![BUCKET], 0));
    let mut elsewhere = Box::pin(leases.enter(vec![BUCKET + 1], 8));
    assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
    assert!(poll!(&mut elsewhere).is_ready());
    let renewal = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert_eq!(
        renewal.invalidations,
        recall(),
        "one recall for all that wait"
    );
    assert!(renewal.delegated_buckets.is_empty());
    assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
    // Waiting requests take precedence over a new delegation.
    let response = renew_wanting(&leases, &clock, 7, renewal.seq, &[BUCKET]).await;
    assert!(response.delegated_buckets.is_empty());
    assert!(poll!(&mut first).is_ready() && poll!(&mut second).is_ready());
}

#[tokio::test]
async fn requests_of_the_owner_do_not_wait() {
    let (clock, leases) = leases();
    own(&leases, &clock).await;
    assert!(poll!(Box::pin(leases.enter(vec![BUCKET], 7))).is_ready());
    let mut foreign = Box::pin(leases.enter(vec![BUCKET], 8));
    assert!(poll!(&mut foreign).is_pending());
    assert!(poll!(Box::pin(leases.enter(vec![BUCKET], 7))).is_ready());
    assert!(poll!(Box::pin(leases.enter_during_grace(vec![BUCKET], 7))).is_ready());
}

#[tokio::test]
async fn a_silent_owner_loses_the_bucket_after_a_lease() {
    let (clock, leases) = leases();
    let seen = own(&leases, &clock).await;
    let mut foreign = Box::pin(leases.enter(vec![BUCKET], 8));
    assert!(poll!(&mut foreign).is_pending());
    clock.advance(LEASE_DURATION);
    drop(foreign.await);
    let response = renew(&leases, &clock, 7, seen).await;
    assert!(response.invalidate_all && response.delegated_buckets.is_empty());
}

#[tokio::test]
async fn a_late_renewal_ends_the_delegation() {
    let (clock, leases) = leases();
    let seen = own(&leases, &clock).await;
    clock.advance(LEASE_DURATION);
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert!(response.invalidate_all && response.delegated_buckets.is_empty());
    assert!(poll!(Box::pin(leases.enter(vec![BUCKET], 8))).is_ready());
}

#[tokio::test]
async fn closing_the_owners_session_admits_waiters() {
    let (clock, leases) = leases();
    own(&leases, &clock).await;
    let mut foreign = Box::pin(leases.enter(vec![BUCKET], 8));
    assert!(poll!(&mut foreign).is_pending());
    leases.session_closed(7);
    assert!(poll!(&mut foreign).is_ready());
}

#[tokio::test]
async fn other_clients_wait_until_the_owner_acknowledges_its_cache_reset() {
    let (clock, leases) = leases();
    let seen = own(&leases, &clock).await;
    leases.holder(7).unwrap().invalidate_all();
    let renewal = renew(&leases, &clock, 7, seen).await;
    assert!(renewal.invalidate_all && renewal.delegated_buckets.is_empty());
    let mut foreign = Box::pin(leases.enter(vec![BUCKET], 8));
    assert!(poll!(&mut foreign).is_pending());
    renew(&leases, &clock, 7, renewal.seq).await;
    assert!(poll!(&mut foreign).is_ready());
}

#[tokio::test]
async fn earlier_users_reset_their_caches_before_a_delegation() {
    let (clock, leases) = leases();
    let other = attach(&leases, &clock, 8).await;
    let seen = attach(&leases, &clock, 7).await;
    let inside = leases.enter(vec![BUCKET], 8).await;
    assert!(leases.grant(8, leases.read_stamp(), &[FILE]));
    drop(inside);
    for _ in 0..renewals_of_a_lease() / 2 {
        let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
        assert!(response.delegated_buckets.is_empty());
        assert!(!renew(&leases, &clock, 8, other).await.invalidate_all);
    }
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert!(response.delegated_buckets.is_empty());
    let renewal = renew(&leases, &clock, 8, other).await;
    assert!(renewal.invalidate_all);
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert!(
        response.delegated_buckets.is_empty(),
        "the cache reset is not acknowledged yet"
    );
    renew(&leases, &clock, 8, renewal.seq).await;
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
    assert!(poll!(Box::pin(leases.enter(vec![BUCKET], 8))).is_pending());
}

#[tokio::test]
async fn a_returning_user_must_reset_its_cache_again() {
    let (clock, leases) = leases();
    let mut other = attach(&leases, &clock, 8).await;
    let seen = attach(&leases, &clock, 7).await;
    for _ in 0..2 {
        visit(&leases, 8).await;
        for _ in 0..renewals_of_a_lease() / 2 {
            renew(&leases, &clock, 7, seen).await;
            renew(&leases, &clock, 8, other).await;
        }
        let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
        assert!(response.delegated_buckets.is_empty());
        let renewal = renew(&leases, &clock, 8, other).await;
        assert!(renewal.invalidate_all);
        other = renew(&leases, &clock, 8, renewal.seq).await.seq;
    }
    let response = renew_wanting(&leases, &clock, 7, seen, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
}

#[tokio::test]
async fn an_expired_lease_does_not_prevent_a_delegation() {
    let (clock, leases) = leases();
    attach(&leases, &clock, 8).await;
    visit(&leases, 8).await;
    clock.advance(LEASE_DURATION);
    own(&leases, &clock).await;
}

#[tokio::test]
async fn the_grace_period_blocks_requests_but_admits_batches() {
    let (clock, leases) = leases();
    leases.take_over(&[7, 8], clock.monotonic());
    let mut foreign = Box::pin(leases.enter(vec![BUCKET], 9));
    let mut known = Box::pin(leases.enter(vec![BUCKET], 8));
    assert!(poll!(&mut foreign).is_pending() && poll!(&mut known).is_pending());
    assert!(poll!(Box::pin(leases.enter_during_grace(vec![BUCKET], 7))).is_ready());
    assert!(poll!(Box::pin(leases.enter(Vec::new(), 9))).is_ready());
    let renewal = renew_wanting(&leases, &clock, 7, 3, &[BUCKET]).await;
    renew_wanting(&leases, &clock, 7, renewal.seq, &[BUCKET]).await;
    assert!(poll!(&mut foreign).is_pending());
    let Poll::Ready(inside) = poll!(&mut known) else {
        panic!("the session waits for its own lease")
    };
    drop(inside);
    clock.advance(LEASE_DURATION);
    drop(foreign.await);
}

#[tokio::test]
async fn no_bucket_is_delegated_during_the_grace_period() {
    let (clock, leases) = leases();
    leases.take_over(&[7, 8], clock.monotonic());
    let renewal = renew(&leases, &clock, 7, 3).await;
    for _ in 0..renewals_of_a_lease() {
        let response = renew_wanting(&leases, &clock, 7, renewal.seq, &[BUCKET]).await;
        assert!(response.delegated_buckets.is_empty());
    }
    let response = renew_wanting(&leases, &clock, 7, renewal.seq, &[BUCKET]).await;
    assert_eq!(response.delegated_buckets, [BUCKET]);
}

#[tokio::test]
async fn renewals_without_an_acknowledgement_keep_other_clients_waiting() {
    let (clock, leases) = leases();
    let seen = own(&leases, &clock).await;
    let mut foreign = Box::pin(leases.enter(vec![BUCKET], 8));
    assert!(poll!(&mut foreign).is_pending());
    let mut renewal = seen;
    for _ in 0..3 * renewals_of_a_lease() {
        clock.advance(POLL_TIMEOUT);
        renewal = renew(&leases, &clock, 7, seen).await.seq;
        assert!(poll!(&mut foreign).is_pending());
    }
    renew(&leases, &clock, 7, renewal).await;
    assert!(poll!(&mut foreign).is_ready());
}

#[tokio::test]
async fn buckets_used_only_by_unknown_sessions_are_evicted() {
    const NAMED: u64 = 20_000;
    let (clock, leases) = leases();
    let mut seen = attach(&leases, &clock, 7).await;
    visit(&leases, 7).await;
    for n in 0..NAMED {
        // Alternate between no session and an unknown session.
        drop(leases.enter(vec![1000 + n], n % 2 * 99).await);
        if n % 100 == 0 {
            seen = renew(&leases, &clock, 7, seen).await.seq;
        }
    }
    let bucket_count = leases.delegations.bucket_count();
    assert!(bucket_count < 5000, "{bucket_count} buckets");
    // A session with a valid lease is not evicted.
    let other = attach(&leases, &clock, 8).await;
    let response = renew_wanting(&leases, &clock, 8, other, &[BUCKET]).await;
    assert!(response.delegated_buckets.is_empty());
    assert!(renew(&leases, &clock, 7, seen).await.invalidate_all);
}

#[tokio::test]
async fn an_optional_delegation_resets_no_other_cache() {
    let (clock, leases) = leases();
    let (seen, other_seen) = (
        attach(&leases, &clock, 7).await,
        attach(&leases, &clock, 8).await,
    );
    visit(&leases, 8).await;
    let request = RenewLeasesRequest {
        session: 7,
        acked_seq: seen,
        optional_buckets: vec![BUCKET],
        ..Default::default()
    };
    for _ in 0..2 * renewals_of_a_lease() {
        assert!(!renew(&leases, &clock, 8, other_seen).await.invalidate_all);
        renew(&leases, &clock, 7, seen).await;
        assert!(!leases.grant_delegations(&request, clock.monotonic()));
    }
    leases.session_closed(8);
    assert!(leases.grant_delegations(&request, clock.monotonic()));
}
