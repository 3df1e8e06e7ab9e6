#![allow(clippy::unwrap_used, clippy::expect_used)]

use futures::{FutureExt, poll};
use ozone_common::clock::{Clock, ManualClock};
use ozone_model::grants::ALL_BYTES;
use ozone_proto::namespace::{
    DirRef, Inode, InodeKind, InodeRef, InodeRow, Moment, Recall, RenewLeasesRequest,
    ReturnDelegationRequest, UnsentFile, UnsentFiles,
};

use super::*;
use crate::leader::grants::table::{IDLE_TIME, MAX_DIRECTORIES};
use crate::leader::grants::tests::{attach, grants, renew, take_over};
use crate::leader::grants::{AccessGuard, LEASE_DURATION};

const BUCKET: u64 = 5;
const DIR: Scope = Scope::new(BUCKET, 10);
const OTHER: Scope = Scope::new(BUCKET, 11);
const FILE: u64 = 42;
const HOLDER: u64 = 7;

async fn admit<'a>(grants: &'a Grants, footprint: &Footprint, session: u64) -> AccessGuard<'a> {
    let bucket = footprint.uses.keys().next().map_or(BUCKET, |it| it.bucket);
    let guard = grants.enter_during_grace(vec![bucket], session).await;
    guard.recall();
    guard.cover(footprint);
    loop {
        let changed = grants.changed();
        if guard.recall().is_empty() {
            return guard;
        }
        changed.await;
    }
}

/// Admits a read of `dir`.
async fn access(grants: &Grants, dir: Scope, session: u64) -> AccessGuard<'_> {
    admit(grants, &Footprint::from_iter([dir]), session).await
}

fn is_free(grants: &Grants, dir: Scope, session: u64) -> bool {
    access(grants, dir, session).now_or_never().is_some()
}

fn read_of(bytes: std::ops::Range<u64>) -> Footprint {
    let mut read = Footprint::default();
    read.show(Scope::new(BUCKET, FILE), &bytes);
    read
}

fn can_read(grants: &Grants, bytes: std::ops::Range<u64>) -> bool {
    admit(grants, &read_of(bytes), 0).now_or_never().is_some()
}

fn file() -> Inode {
    let dir = DirRef {
        bucket_id: BUCKET,
        ..Default::default()
    };
    Inode {
        r#ref: Some(InodeRef {
            dir: Some(dir),
            ..Default::default()
        }),
        row: Some(InodeRow {
            object_id: FILE,
            kind: InodeKind::File.into(),
            size: 100,
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Asks for bytes of `FILE` in the call number 10.
async fn claim(
    grants: &Grants,
    session: u64,
    bytes: std::ops::Range<u64>,
) -> Option<std::ops::Range<u64>> {
    record(grants, session).await;
    let guard = grants.enter(vec![BUCKET], session).await;
    guard.take_ticket();
    guard.recall();
    Grantor::new(&guard, 10, Moment::default())
        .delegate_range(&file(), &bytes)
        .await
}

async fn record(grants: &Grants, session: u64) {
    grants
        .record(session, BUCKET, |_| async { Ok(()) })
        .await
        .unwrap();
}

/// Answers the recalls of a renewal, and returns their objects.
fn give_back(grants: &Grants, session: u64, recalls: &[Recall]) -> Vec<u64> {
    for recall in recalls {
        assert!(grants.returned(
            &ReturnDelegationRequest {
                session,
                number: recall.number,
                object_ids: recall.object_ids.clone(),
                ..Default::default()
            },
            0
        ));
    }
    recalls
        .iter()
        .flat_map(|it| it.object_ids.clone())
        .collect()
}

async fn delegate(grants: &Grants, session: u64) -> bool {
    record(grants, session).await;
    match grants.try_offer(DIR, session) {
        Ok(Some(offer)) => offer.confirm(&[], |_, _| false).await,
        outcome => outcome.is_ok(),
    }
}

/// Delegates `DIR` to `HOLDER`, and returns the session's last sequence number.
async fn hold(grants: &Grants, clock: &ManualClock) -> u64 {
    let seen = attach(grants, clock, HOLDER).await;
    assert!(delegate(grants, HOLDER).await);
    seen
}

#[tokio::test]
async fn a_request_waits_only_for_the_return_of_its_own_directory() {
    let (clock, grants) = grants();
    let seen = hold(&grants, &clock).await;
    let mut first = Box::pin(access(&grants, DIR, 8));
    assert!(poll!(&mut first).is_pending() && !is_free(&grants, DIR, 0));
    assert!(is_free(&grants, OTHER, 8) && is_free(&grants, DIR, HOLDER));
    let renewal = renew(&grants, &clock, HOLDER, seen).await;
    renew(&grants, &clock, HOLDER, renewal.seq).await;
    assert!(poll!(&mut first).is_pending());
    assert_eq!(give_back(&grants, HOLDER, &renewal.recalls), [DIR.object]);
    assert!(
        !delegate(&grants, HOLDER).await,
        "waiting requests come first"
    );
    assert!(poll!(&mut first).is_ready());
    clock.advance(READ_QUIET);
    assert!(delegate(&grants, HOLDER).await);
}

#[tokio::test]
async fn a_directory_has_one_holder_which_needs_a_lease() {
    let (clock, grants) = grants();
    assert!(renew(&grants, &clock, 9, 0).await.invalidate_all);
    assert!(!delegate(&grants, 9).await);
    attach(&grants, &clock, 8).await;
    hold(&grants, &clock).await;
    assert!(!delegate(&grants, 8).await);
}

#[tokio::test]
async fn a_change_by_another_client_delays_the_grant_for_a_lease() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, HOLDER).await;
    let mut changed = Footprint::default();
    changed.change(DIR);
    access(&grants, DIR, 0).await.cover(&changed);
    let since = clock.monotonic();
    while !delegate(&grants, HOLDER).await {
        renew(&grants, &clock, HOLDER, seen).await;
    }
    assert_eq!(clock.monotonic(), since + LEASE_DURATION);
}

#[tokio::test]
async fn a_directory_passes_to_the_next_mount_at_once_only_after_many_new_files_and_no_removal() {
    for (changes, only_adds, passes) in [(3, true, false), (40, false, false), (40, true, true)] {
        let (clock, grants) = grants();
        attach(&grants, &clock, 8).await;
        let seen = hold(&grants, &clock).await;
        let mut changed = Footprint::default();
        (0..changes).for_each(|_| changed.change(DIR));
        let batch = access(&grants, DIR, HOLDER).await;
        assert!(batch.cover(&changed) && batch.count_batch(only_adds.then_some(&changed)));
        drop(batch);
        assert!(grants.is_taken(DIR, 8) && !is_free(&grants, DIR, 8));
        give_back(
            &grants,
            HOLDER,
            &renew(&grants, &clock, HOLDER, seen).await.recalls,
        );
        clock.advance(READ_QUIET);
        record(&grants, 8).await;
        assert_eq!(grants.try_offer(DIR, 8).is_ok(), passes);
    }
}

#[tokio::test]
async fn requests_for_one_delegation_take_turns_but_pass_a_stalled_one() {
    let (clock, grants) = grants();
    let _first = grants.delegation_turn(DIR).await.unwrap();
    let mut second = Box::pin(grants.delegation_turn(DIR));
    assert!(poll!(&mut second).is_pending());
    assert!(grants.delegation_turn(OTHER).now_or_never().is_some());
    clock.advance(LEASE_DURATION);
    assert!(second.await.is_none());
}

#[tokio::test]
async fn useless_delegations_become_rarer() {
    let (clock, grants) = grants();
    let (mut seen, mut count) = (attach(&grants, &clock, HOLDER).await, 0);
    for _ in 0..40 {
        count += u32::from(delegate(&grants, HOLDER).await);
        is_free(&grants, DIR, 0);
        let renewal = renew(&grants, &clock, HOLDER, seen).await;
        give_back(&grants, HOLDER, &renewal.recalls);
        seen = renewal.seq;
        renew(&grants, &clock, HOLDER, seen).await;
    }
    assert!((5..15).contains(&count), "{count} grants");
}

#[tokio::test]
async fn a_read_is_repeated_if_a_delegation_has_ended_since_it_began() {
    let (clock, grants) = grants();
    hold(&grants, &clock).await;
    let guard = access(&grants, OTHER, 0).await;
    grants.session_closed(HOLDER);
    assert!(!guard.cover(&Footprint::from_iter([DIR])));
}

#[tokio::test]
async fn a_delegation_and_its_recall_outlast_the_lease_and_end_with_the_session() {
    let (clock, grants) = grants();
    let seen = hold(&grants, &clock).await;
    let mut foreign = Box::pin(access(&grants, DIR, 8));
    assert!(poll!(&mut foreign).is_pending());
    clock.advance(LEASE_DURATION * 3600);
    let renewal = renew(&grants, &clock, HOLDER, seen).await;
    assert_eq!(renewal.recalls[0].object_ids, [DIR.object]);
    renew(&grants, &clock, HOLDER, renewal.seq).await;
    assert!(poll!(&mut foreign).is_pending());
    grants.session_closed(HOLDER);
    assert!(poll!(&mut foreign).is_ready());
}

#[tokio::test]
async fn a_recall_of_the_bucket_includes_the_directories_that_the_flush_creates() {
    let (clock, grants) = grants();
    let mut seen = hold(&grants, &clock).await;
    let mut snapshot = Box::pin(access(&grants, Scope::all(BUCKET), 0));
    for dir in [DIR, OTHER] {
        assert!(poll!(&mut snapshot).is_pending());
        let renewal = renew(&grants, &clock, HOLDER, seen).await;
        grants.inherit_delegations(HOLDER, &[(DIR, OTHER.object)]);
        seen = renewal.seq;
        assert_eq!(give_back(&grants, HOLDER, &renewal.recalls), [dir.object]);
    }
    assert!(poll!(&mut snapshot).is_ready());
}

#[tokio::test]
async fn a_grant_takes_the_leases_of_others_unless_they_come_back() {
    for comes_back in [false, true] {
        let (clock, grants) = grants();
        let seen = attach(&grants, &clock, 8).await;
        assert!(grants.lease(8, grants.read_stamp(), &[FILE]));
        access(&grants, DIR, 8).await.register_directories();
        attach(&grants, &clock, HOLDER).await;
        record(&grants, HOLDER).await;
        let offer = grants.try_offer(DIR, HOLDER).unwrap().unwrap();
        let mut confirmed = Box::pin(offer.confirm(&[FILE], |_, _| false));
        assert!(poll!(&mut confirmed).is_pending());
        let renewal = renew(&grants, &clock, 8, seen).await;
        assert!(!renewal.invalidate_all);
        assert!(renewal.invalidations.iter().any(|it| it.object_id == FILE));
        assert!(!comes_back || is_free(&grants, DIR, 8));
        renew(&grants, &clock, 8, renewal.seq).await;
        assert_eq!(confirmed.await, !comes_back);
        assert_eq!(grants.holders(FILE).count(), usize::from(comes_back));
    }
}

#[tokio::test]
async fn an_offer_that_would_overflow_the_notices_of_a_rival_is_not_made() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 8).await;
    let files = Vec::from_iter(1000..12_000);
    assert!(grants.lease(8, grants.read_stamp(), &files));
    access(&grants, DIR, 8).await.register_directories();
    attach(&grants, &clock, HOLDER).await;
    record(&grants, HOLDER).await;
    let offer = grants.try_offer(DIR, HOLDER).unwrap().unwrap();
    let confirmed = Box::pin(offer.confirm(&files, |_, _| false));
    assert_eq!(poll!(confirmed), std::task::Poll::Ready(false));
    let renewal = renew(&grants, &clock, 8, seen).await;
    assert!(!renewal.invalidate_all && renewal.invalidations.is_empty());
}

#[tokio::test]
async fn a_declined_offer_grants_nothing_and_does_not_affect_the_next() {
    let (clock, grants) = grants();
    let mut seen = attach(&grants, &clock, 8).await;
    access(&grants, DIR, 8).await.register_directories();
    attach(&grants, &clock, HOLDER).await;
    record(&grants, HOLDER).await;
    let mut declined_seq = 0;
    for declines in [true, false] {
        let offer = grants.try_offer(DIR, HOLDER).unwrap().unwrap();
        let mut confirmed = Box::pin(offer.confirm(&[], |_, _| false));
        assert!(poll!(&mut confirmed).is_pending());
        let renewal = renew(&grants, &clock, 8, seen).await;
        assert!(renewal.invalidations.iter().all(|it| it.offered));
        seen = renewal.seq;
        if declines {
            declined_seq = seen;
        }
        let answer = RenewLeasesRequest {
            session: 8,
            acked_seq: seen,
            declined_seq,
            ..Default::default()
        };
        assert!(grants.renew(&answer, true).now_or_never().is_none());
        assert_eq!(confirmed.await, !declines);
        assert_eq!(grants.holders(DIR.object).any(|it| it == 8), declines);
    }
}

#[tokio::test]
async fn a_late_session_keeps_the_grants_of_a_directory_that_another_gets() {
    let (clock, grants) = grants();
    attach(&grants, &clock, 8).await;
    assert!(grants.lease(8, grants.read_stamp(), &[FILE]));
    access(&grants, DIR, 8).await.register_directories();
    clock.advance(2 * LEASE_DURATION);
    attach(&grants, &clock, HOLDER).await;
    record(&grants, HOLDER).await;
    let offer = grants.try_offer(DIR, HOLDER).unwrap().unwrap();
    assert!(offer.has_rivals() && offer.confirm(&[FILE], |_, _| false).await);
    assert_eq!(Vec::from_iter(grants.listeners(FILE)), [8]);
}

#[tokio::test]
async fn idle_surplus_and_forbidden_delegations_are_recalled() {
    for (more, may_keep, after) in [
        (0, true, IDLE_TIME),
        (MAX_DIRECTORIES, true, Duration::ZERO),
        (0, false, Duration::ZERO),
    ] {
        let (clock, grants) = grants();
        let seen = hold(&grants, &clock).await;
        let created: Vec<_> = (100..).take(more).map(|id| (DIR, id)).collect();
        grants.inherit_delegations(HOLDER, &created);
        let end = clock.monotonic() + after;
        let send = |holder, objects| grants.send_recall(holder, objects);
        grants
            .table
            .lock()
            .trim(HOLDER, may_keep, clock.monotonic(), &send);
        while clock.monotonic() < end {
            assert!(
                renew(&grants, &clock, HOLDER, seen)
                    .await
                    .recalls
                    .is_empty()
            );
        }
        assert_eq!(
            renew(&grants, &clock, HOLDER, seen).await.recalls[0].object_ids,
            [DIR.object]
        );
    }
}

#[tokio::test]
async fn a_new_leader_waits_in_the_listed_buckets_and_then_only_for_the_unsent_files() {
    for listed in [Some(&[BUCKET][..]), None] {
        let (clock, grants) = grants();
        take_over(&grants, &[HOLDER], listed);
        clock.advance(LEASE_DURATION * 3600);
        assert!(!is_free(&grants, OTHER, 0) && is_free(&grants, OTHER, HOLDER));
        assert_eq!(
            is_free(&grants, Scope::root(BUCKET + 1), 0),
            listed.is_some()
        );
        let recall = renew(&grants, &clock, HOLDER, 3).await.recalls.remove(0);
        assert!(recall.is_inherited);
        let files = vec![UnsentFile {
            bucket_id: BUCKET,
            object_id: FILE,
        }];
        for (number, is_current) in [(3, false), (recall.number, true)] {
            grants.returned(
                &ReturnDelegationRequest {
                    session: HOLDER,
                    number,
                    unsent: Some(UnsentFiles {
                        files: files.clone(),
                    }),
                    ..Default::default()
                },
                10,
            );
            assert_eq!(is_free(&grants, OTHER, 0), is_current);
        }
        grants.table.lock().release(HOLDER, FILE, 9);
        assert!(can_read(&grants, NO_BYTES) && !can_read(&grants, 0..1));
    }
}

#[tokio::test]
async fn a_bucket_is_listed_before_its_first_delegation_and_until_well_after_its_last() {
    let ((clock, grants), commands) = (grants(), parking_lot::Mutex::new(Vec::new()));
    let propose = |command: UpdateSessionRequest| {
        commands.lock().push((command.added, command.removed));
        std::future::ready(Ok(()))
    };
    let seen = attach(&grants, &clock, HOLDER).await;
    grants.clear_records(propose).await.unwrap();
    assert!(grants.try_offer(DIR, HOLDER).is_err());
    grants.record(HOLDER, BUCKET, propose).await.unwrap();
    assert!(delegate(&grants, HOLDER).await);
    for _ in 0..2 {
        assert_eq!(*commands.lock(), [(vec![BUCKET], vec![])]);
        clock.advance(IDLE_TIME);
        grants.clear_records(propose).await.unwrap();
        give_back(
            &grants,
            HOLDER,
            &renew(&grants, &clock, HOLDER, seen).await.recalls,
        );
    }
    assert_eq!(commands.lock()[1..], [(vec![], vec![BUCKET])]);
}

#[tokio::test]
async fn a_sole_writer_gets_more_than_it_asks_for_and_readers_recall_only_their_bytes() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, HOLDER).await;
    assert_eq!(claim(&grants, HOLDER, 100..110).await, Some(100..u64::MAX));
    assert!(can_read(&grants, 0..100));
    assert_eq!(claim(&grants, HOLDER, 0..10).await, Some(ALL_BYTES));
    let read = read_of(0..100);
    let mut reader = Box::pin(admit(&grants, &read, 0));
    assert!(poll!(&mut reader).is_pending());
    let recalls = renew(&grants, &clock, HOLDER, seen).await.recalls;
    let mut again = Box::pin(claim(&grants, HOLDER, 0..10));
    assert!(poll!(&mut again).is_pending());
    give_back(&grants, HOLDER, &recalls);
    assert!(poll!(&mut again).is_pending(), "the reader comes first");
    drop(reader.await);
    clock.advance(READ_QUIET);
    assert!(again.await.is_some());
    give_back(&grants, HOLDER, &recalls);
    assert!(
        !can_read(&grants, 0..1),
        "a late copy of a return ends nothing"
    );
}

#[tokio::test]
async fn two_writers_hold_disjoint_ranges_and_a_late_release_ends_none() {
    let (clock, grants) = grants();
    attach(&grants, &clock, HOLDER).await;
    attach(&grants, &clock, 8).await;
    grants.table.lock().add_writer(8, FILE);
    assert_eq!(claim(&grants, HOLDER, 0..10).await, Some(0..10));
    assert_eq!(claim(&grants, 8, 10..20).await, Some(10..20));
    assert_eq!(claim(&grants, 8, 9..20).await, None);
    grants.table.lock().release(HOLDER, FILE, 9);
    assert_eq!(claim(&grants, 8, 9..20).await, None);
    grants.table.lock().release(HOLDER, FILE, 11);
    assert_eq!(claim(&grants, 8, 9..20).await, Some(ALL_BYTES));
}

#[tokio::test]
async fn a_range_is_granted_after_readers_have_dropped_the_file_and_leaves_them_no_lease() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 8).await;
    attach(&grants, &clock, HOLDER).await;
    assert!(grants.lease(8, grants.read_stamp(), &[FILE]));
    let mut claiming = Box::pin(claim(&grants, HOLDER, 0..10));
    assert!(poll!(&mut claiming).is_pending());
    let renewal = renew(&grants, &clock, 8, seen).await;
    assert_eq!(renewal.invalidations[0].object_id, FILE);
    renew(&grants, &clock, 8, renewal.seq).await;
    assert!(claiming.await.is_some());
    assert!(claim(&grants, HOLDER, 10..20).now_or_never().is_some());
    assert!(!grants.lease(8, grants.read_stamp(), &[FILE]));
}

#[tokio::test]
async fn unused_buckets_and_directories_are_evicted() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, HOLDER).await;
    assert!(is_free(&grants, DIR, HOLDER));
    for n in 0..20_000 {
        // Alternate between no session and an unknown session.
        assert!(is_free(&grants, Scope::root(1000 + n), n % 2 * 99));
        if n % 100 == 0 {
            renew(&grants, &clock, HOLDER, seen).await;
        }
    }
    assert!(grants.users.bucket_count() < 5000);
    assert!(grants.table.lock().scope_count() < 5000);
    assert!(access(&grants, DIR, 0).await.meets_mounts());
}

#[tokio::test]
async fn the_recall_of_an_idle_delegation_takes_the_other_idle_ones_along() {
    let (clock, grants) = grants();
    let seen = hold(&grants, &clock).await;
    grants.inherit_delegations(HOLDER, &[(DIR, OTHER.object)]);
    for _ in 0..4 {
        renew(&grants, &clock, HOLDER, seen).await;
    }
    grants.inherit_delegations(HOLDER, &[(DIR, OTHER.object + 1)]);
    assert!(!is_free(&grants, DIR, 0));
    let renewal = renew(&grants, &clock, HOLDER, seen).await;
    assert_eq!(
        give_back(&grants, HOLDER, &renewal.recalls),
        [DIR.object, OTHER.object]
    );
}
