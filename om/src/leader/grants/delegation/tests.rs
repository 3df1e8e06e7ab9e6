#![allow(clippy::unwrap_used, clippy::expect_used)]

use futures::{FutureExt, poll};
use ozone_common::clock::{Clock, ManualClock};
use ozone_proto::namespace::RenewLeasesRequest;

use super::table::IDLE_TIME;
use super::*;
use crate::leader::leases::lease_holder::ACK_TIMEOUT;
use crate::leader::leases::tests::{attach, leases, renew};
use crate::leader::leases::{AccessGuard, LEASE_DURATION, POLL_TIMEOUT};

const BUCKET: u64 = 5;
const DIR: DirectoryId = DirectoryId::new(BUCKET, 10);
const OTHER: DirectoryId = DirectoryId::new(BUCKET, 11);
const FILE: u64 = 42;
const HOLDER: u64 = 7;

/// Admits a read of `dir`.
async fn access(leases: &Leases, dir: DirectoryId, session: u64) -> AccessGuard<'_> {
    let guard = leases.enter(vec![dir.bucket], session).await;
    guard.cover(&Footprint::from_iter([dir]));
    guard.recall().await;
    guard
}

fn is_free(leases: &Leases, dir: DirectoryId, session: u64) -> bool {
    access(leases, dir, session).now_or_never().is_some()
}

async fn delegate(leases: &Leases, session: u64) -> bool {
    match leases.try_offer(DIR, session) {
        Ok(Some(offer)) => offer.confirm(Some(&[]), |_, _| false).await,
        outcome => outcome.is_ok(),
    }
}

/// Delegates `DIR` to `HOLDER`, and returns the session's last sequence number.
async fn hold(leases: &Leases, clock: &ManualClock) -> u64 {
    let seen = attach(leases, clock, HOLDER).await;
    assert!(delegate(leases, HOLDER).await);
    seen
}

#[tokio::test]
async fn a_request_waits_only_for_the_return_of_its_own_directory() {
    let (clock, leases) = leases();
    let seen = hold(&leases, &clock).await;
    let mut first = Box::pin(access(&leases, DIR, 8));
    assert!(poll!(&mut first).is_pending() && !is_free(&leases, DIR, 0));
    assert!(is_free(&leases, OTHER, 8) && is_free(&leases, DIR, HOLDER));
    let renewal = renew(&leases, &clock, HOLDER, seen).await;
    assert_eq!(renewal.invalidations, [recall_of(DIR)]);
    assert!(poll!(&mut first).is_pending());
    renew(&leases, &clock, HOLDER, renewal.seq).await;
    assert!(
        !delegate(&leases, HOLDER).await,
        "waiting requests come first"
    );
    assert!(poll!(&mut first).is_ready());
    clock.advance(READ_QUIET);
    assert!(delegate(&leases, HOLDER).await);
}

#[tokio::test]
async fn a_directory_has_one_holder_which_needs_a_lease() {
    let (clock, leases) = leases();
    assert!(renew(&leases, &clock, 9, 0).await.invalidate_all);
    assert!(!delegate(&leases, 9).await);
    attach(&leases, &clock, 8).await;
    hold(&leases, &clock).await;
    assert!(!delegate(&leases, 8).await);
}

#[tokio::test]
async fn a_change_by_another_client_delays_the_grant_for_a_lease() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, HOLDER).await;
    let mut changed = Footprint::default();
    changed.change(DIR);
    access(&leases, DIR, 0).await.cover(&changed);
    let since = clock.monotonic();
    while !delegate(&leases, HOLDER).await {
        renew(&leases, &clock, HOLDER, seen).await;
    }
    assert_eq!(clock.monotonic(), since + LEASE_DURATION);
}

#[tokio::test]
async fn a_directory_passes_to_the_next_mount_at_once_only_after_many_new_files_and_no_removal() {
    for (changes, only_adds, passes) in [(3, true, false), (40, false, false), (40, true, true)] {
        let (clock, leases) = leases();
        attach(&leases, &clock, 8).await;
        let seen = hold(&leases, &clock).await;
        let mut changed = Footprint::default();
        (0..changes).for_each(|_| changed.change(DIR));
        let batch = access(&leases, DIR, HOLDER).await;
        assert!(
            batch.cover(&changed) && batch.begin_batch(only_adds.then_some(&changed)).is_some()
        );
        drop(batch);
        assert!(leases.is_taken(DIR, 8) && !is_free(&leases, DIR, 8));
        leases.directories_returned(HOLDER, seen + 1);
        clock.advance(READ_QUIET);
        assert_eq!(delegate(&leases, 8).await, passes);
    }
}

#[tokio::test]
async fn requests_for_one_delegation_take_turns_but_pass_a_stalled_one() {
    let (clock, leases) = leases();
    let _first = leases.delegation_turn(DIR).await.unwrap();
    let mut second = Box::pin(leases.delegation_turn(DIR));
    assert!(poll!(&mut second).is_pending());
    assert!(leases.delegation_turn(OTHER).now_or_never().is_some());
    clock.advance(LEASE_DURATION);
    assert!(second.await.is_none());
}

#[tokio::test]
async fn useless_delegations_become_rarer() {
    let (clock, leases) = leases();
    let (mut seen, mut grants) = (attach(&leases, &clock, HOLDER).await, 0);
    for _ in 0..40 {
        grants += u32::from(delegate(&leases, HOLDER).await);
        is_free(&leases, DIR, 0);
        seen = renew(&leases, &clock, HOLDER, seen).await.seq;
        renew(&leases, &clock, HOLDER, seen).await;
    }
    assert!((5..15).contains(&grants), "{grants} grants");
}

#[tokio::test]
async fn a_read_is_repeated_if_a_delegation_has_ended_since_it_began() {
    let (clock, leases) = leases();
    hold(&leases, &clock).await;
    let guard = access(&leases, OTHER, 0).await;
    leases.session_closed(HOLDER);
    assert!(!guard.cover(&Footprint::from_iter([DIR])));
}

#[tokio::test]
async fn a_silent_holder_loses_all_directories_after_its_lease_and_its_batch() {
    let (clock, leases) = leases();
    let seen = hold(&leases, &clock).await;
    leases.inherit_delegations(HOLDER, &[(DIR, OTHER.object)]);
    let own = access(&leases, DIR, HOLDER).await;
    let batch = own.begin_batch(None).unwrap();
    let mut foreign = Box::pin(access(&leases, OTHER, 8));
    assert!(poll!(&mut foreign).is_pending());
    clock.advance(LEASE_DURATION);
    assert!(poll!(&mut foreign).is_pending() && own.begin_batch(None).is_none());
    drop(batch);
    assert!(poll!(&mut foreign).is_ready());
    assert!(renew(&leases, &clock, HOLDER, seen).await.invalidate_all);
}

#[tokio::test]
async fn a_late_renewal_ends_the_delegation_and_late_directories_inherit_none() {
    let (clock, leases) = leases();
    let seen = hold(&leases, &clock).await;
    clock.advance(LEASE_DURATION);
    renew(&leases, &clock, HOLDER, seen).await;
    leases.inherit_delegations(HOLDER, &[(DIR, OTHER.object)]);
    assert!(is_free(&leases, DirectoryId::all(BUCKET), 8));
}

#[tokio::test]
async fn a_recall_of_the_bucket_includes_the_directories_that_the_flush_creates() {
    let (clock, leases) = leases();
    let mut seen = hold(&leases, &clock).await;
    let mut snapshot = Box::pin(access(&leases, DirectoryId::all(BUCKET), 0));
    for dir in [DIR, OTHER] {
        assert!(poll!(&mut snapshot).is_pending());
        let renewal = renew(&leases, &clock, HOLDER, seen).await;
        assert_eq!(renewal.invalidations, [recall_of(dir)]);
        leases.inherit_delegations(HOLDER, &[(DIR, OTHER.object)]);
        seen = renewal.seq;
        leases.directories_returned(HOLDER, seen);
    }
    assert!(poll!(&mut snapshot).is_ready());
}

#[tokio::test]
async fn a_grant_takes_the_leases_of_others_unless_they_come_back() {
    for (files, comes_back) in [
        (Some(&[FILE][..]), false),
        (Some(&[FILE][..]), true),
        (None, false),
    ] {
        let (clock, leases) = leases();
        let seen = attach(&leases, &clock, 8).await;
        assert!(leases.grant(8, leases.read_stamp(), &[FILE]));
        access(&leases, DIR, 8).await.register_directories();
        attach(&leases, &clock, HOLDER).await;
        let offer = leases.try_offer(DIR, HOLDER).unwrap().unwrap();
        let mut confirmed = Box::pin(offer.confirm(files, |_, _| false));
        assert!(poll!(&mut confirmed).is_pending());
        let renewal = renew(&leases, &clock, 8, seen).await;
        assert_eq!(renewal.invalidate_all, files.is_none());
        assert_eq!(
            renewal.invalidations.iter().any(|it| it.object_id == FILE),
            files.is_some()
        );
        assert!(!comes_back || is_free(&leases, DIR, 8));
        renew(&leases, &clock, 8, renewal.seq).await;
        assert_eq!(confirmed.await, !comes_back);
        assert_eq!(leases.holders(FILE).count(), usize::from(comes_back));
    }
}

#[tokio::test]
async fn a_holder_that_renews_and_never_returns_loses_its_lease() {
    let (clock, leases) = leases();
    let seen = hold(&leases, &clock).await;
    let (mut foreign, since) = (Box::pin(access(&leases, DIR, 8)), clock.monotonic());
    let request = RenewLeasesRequest {
        session: HOLDER,
        acked_seq: seen + 1,
        returned_seq: Some(seen),
        ..Default::default()
    };
    while poll!(&mut foreign).is_pending() {
        leases.renew(&request, true).now_or_never();
        clock.advance(POLL_TIMEOUT);
        assert!(clock.monotonic() < since + 2 * ACK_TIMEOUT);
    }
    assert!(clock.monotonic() >= since + ACK_TIMEOUT);
}

#[tokio::test]
async fn idle_surplus_and_forbidden_delegations_are_recalled() {
    for (more, may_keep, after) in [
        (0, true, IDLE_TIME),
        (MAX_DELEGATIONS, true, Duration::ZERO),
        (0, false, Duration::ZERO),
    ] {
        let (clock, leases) = leases();
        let seen = hold(&leases, &clock).await;
        let created: Vec<_> = (100..).take(more).map(|id| (DIR, id)).collect();
        leases.inherit_delegations(HOLDER, &created);
        let end = clock.monotonic() + after;
        leases.trim_delegations(HOLDER, may_keep, clock.monotonic());
        while clock.monotonic() < end {
            assert!(
                renew(&leases, &clock, HOLDER, seen)
                    .await
                    .invalidations
                    .is_empty()
            );
        }
        assert_eq!(
            renew(&leases, &clock, HOLDER, seen).await.invalidations,
            [recall_of(DIR)]
        );
    }
}

#[tokio::test]
async fn the_grace_period_blocks_requests_and_grants_but_admits_batches() {
    let (clock, leases) = leases();
    leases.take_over(&[HOLDER, 8], clock.monotonic());
    assert!(!is_free(&leases, OTHER, 9) && !is_free(&leases, OTHER, 8));
    assert!(poll!(Box::pin(leases.enter_during_grace(vec![BUCKET], HOLDER))).is_ready());
    assert!(poll!(Box::pin(leases.enter(Vec::new(), 9))).is_ready());
    let seen = attach(&leases, &clock, HOLDER).await;
    assert!(!is_free(&leases, OTHER, 9) && is_free(&leases, OTHER, 8));
    for _ in 0..3 {
        assert!(!delegate(&leases, HOLDER).await);
        renew(&leases, &clock, HOLDER, seen).await;
    }
    assert!(is_free(&leases, OTHER, 9) && delegate(&leases, HOLDER).await);
}

#[tokio::test]
async fn unused_buckets_and_directories_are_evicted() {
    let (clock, leases) = leases();
    let seen = attach(&leases, &clock, HOLDER).await;
    assert!(is_free(&leases, DIR, HOLDER));
    for n in 0..20_000 {
        // Alternate between no session and an unknown session.
        assert!(is_free(&leases, DirectoryId::root(1000 + n), n % 2 * 99));
        if n % 100 == 0 {
            renew(&leases, &clock, HOLDER, seen).await;
        }
    }
    assert!(leases.users.bucket_count() < 5000);
    assert!(leases.delegations.lock().directory_count() < 5000);
    assert!(access(&leases, DIR, 0).await.meets_mounts());
}

#[tokio::test]
async fn the_recall_of_an_idle_delegation_takes_the_other_idle_ones_along() {
    let (clock, leases) = leases();
    let seen = hold(&leases, &clock).await;
    leases.inherit_delegations(HOLDER, &[(DIR, OTHER.object)]);
    for _ in 0..4 {
        renew(&leases, &clock, HOLDER, seen).await;
    }
    leases.inherit_delegations(HOLDER, &[(DIR, OTHER.object + 1)]);
    assert!(!is_free(&leases, DIR, 0));
    let renewal = renew(&leases, &clock, HOLDER, seen).await;
    assert_eq!(renewal.invalidations, [DIR, OTHER].map(recall_of));
}
