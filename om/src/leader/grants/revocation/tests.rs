#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::time::Duration;

use futures::poll;
use ozone_proto::namespace::RenewLeasesRequest;

use super::*;
use crate::leader::grants::LEASE_DURATION;
use crate::leader::grants::lease_holder::ACK_TIMEOUT;
use crate::leader::grants::tests::{attach, grants, renew};

const BUCKET: u64 = 5;
const FILE: u64 = 42;
const GATEWAY: Author = Author {
    session: 0,
    caches_old_state: false,
};
const MOUNT: Author = Author {
    session: 7,
    caches_old_state: true,
};

fn change() -> [Change; 1] {
    [Change {
        object_id: FILE,
        ..Default::default()
    }]
}

#[tokio::test]
async fn no_lease_is_granted_between_revocation_and_apply() {
    for author in [GATEWAY, MOUNT] {
        let ((clock, grants), change) = (grants(), change());
        let seen = attach(&grants, &clock, 7).await;
        assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
        let mut revoking = Box::pin(grants.revoke(&change, author));
        assert!(poll!(&mut revoking).is_pending());
        let renewal = renew(&grants, &clock, 7, seen).await;
        assert_eq!(renewal.invalidations[0].own, author == MOUNT);
        renew(&grants, &clock, 7, renewal.seq).await;
        let revocation = revoking.await;
        let before_apply = grants.read_stamp();
        assert!(!grants.lease(7, before_apply, &[FILE]));
        assert!(grants.lease(7, before_apply, &[FILE + 1]));
        drop(revocation);
        assert!(!grants.lease(7, before_apply, &[FILE]));
        assert!(grants.lease(7, grants.read_stamp(), &[FILE]));
    }
}

#[tokio::test]
async fn a_revocation_is_acknowledged_ahead_of_earlier_notices() {
    let ((clock, grants), change) = (grants(), change());
    let seen = attach(&grants, &clock, 7).await;
    grants.lease(7, grants.read_stamp(), &[FILE]);
    let mut earlier = Box::pin(grants.applied(change.to_vec(), 0));
    let mut revoking = Box::pin(grants.revoke(&change, GATEWAY));
    assert!(poll!(&mut earlier).is_pending() && poll!(&mut revoking).is_pending());
    let request = RenewLeasesRequest {
        session: 7,
        acked_seq: seen,
        revoked_seq: renew(&grants, &clock, 7, seen).await.seq,
        ..Default::default()
    };
    assert_eq!(grants.renew(&request, true).await.invalidations, change);
    assert!(poll!(&mut earlier).is_pending() && poll!(&mut revoking).is_ready());
}

#[tokio::test]
async fn a_client_that_enters_a_bucket_waits_for_unshared_changes() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    let unshared = grants.begin_unshared(vec![BUCKET], MOUNT).unwrap();
    let mut entering = Box::pin(grants.enter(vec![BUCKET], 0));
    assert!(poll!(&mut entering).is_pending());
    assert!(grants.begin_unshared(vec![BUCKET], MOUNT).is_none());
    unshared.applied(&change());
    assert!(poll!(&mut entering).is_pending());
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert!(renewal.invalidations[0].joined);
    renew(&grants, &clock, 7, renewal.seq).await;
    drop(entering.await);
    assert!(grants.in_flight.unshared.lock().is_empty());
}

#[tokio::test]
async fn a_bucket_is_shared_until_the_other_session_must_reset_its_cache() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 7).await;
    assert!(grants.begin_unshared(vec![BUCKET], GATEWAY).is_some());
    drop(grants.enter(vec![BUCKET], 7).await);
    assert!(grants.begin_unshared(vec![BUCKET], GATEWAY).is_none());
    clock.advance(LEASE_DURATION);
    assert!(grants.begin_unshared(vec![BUCKET], GATEWAY).is_none());
    grants.forget_expired(7);
    assert!(grants.begin_unshared(vec![BUCKET], GATEWAY).is_some());
}

#[tokio::test]
async fn a_session_that_renews_and_never_acknowledges_loses_its_lease() {
    let ((clock, grants), change) = (grants(), change());
    let seen = attach(&grants, &clock, 7).await;
    grants.lease(7, grants.read_stamp(), &[FILE]);
    let mut revoking = Box::pin(grants.revoke(&change, GATEWAY));
    let (mut waited, mut extended) = (Duration::ZERO, Duration::ZERO);
    while poll!(&mut revoking).is_pending() {
        if renew(&grants, &clock, 7, seen).await.lease_ms > 0 {
            extended = waited;
        }
        clock.advance(LEASE_DURATION / 4);
        waited += LEASE_DURATION / 4;
        assert!(waited < ACK_TIMEOUT + LEASE_DURATION * 3);
    }
    assert!(waited >= ACK_TIMEOUT.max(extended + LEASE_DURATION));
    let renewal = renew(&grants, &clock, 7, seen).await;
    assert!(poll!(Box::pin(grants.applied(change.to_vec(), 0))).is_ready());
    let missed = renew(&grants, &clock, 7, renewal.seq).await;
    assert!(renew(&grants, &clock, 7, missed.seq).await.lease_ms > 0);
}
