#![allow(clippy::unwrap_used)]

use ozone_proto::namespace::ReturnedLeases;

use super::*;
use crate::leader::grants::LEASE_DURATION;
use crate::leader::grants::tests::{attach, grants, renew};

const DIR: u64 = 1;

fn lease(grants: &Grants, session: u64, objects: impl IntoIterator<Item = u64>) {
    grants.lease(session, grants.read_stamp(), &Vec::from_iter(objects));
}

/// Returns leases of session 7, which has file 9 open at the OM.
fn give_back(grants: &Grants, number: u64, [files, directories, open_files]: [&[u64]; 3]) {
    let returned = ReturnedLeases {
        number,
        files: files.to_vec(),
        directories: directories.to_vec(),
        open_files: open_files.to_vec(),
    };
    let request = RenewLeasesRequest {
        session: 7,
        returned: vec![returned],
        ..Default::default()
    };
    grants.take_back(&request, |file| file == 9);
}

#[tokio::test]
async fn a_return_ends_only_earlier_leases_and_keeps_the_notices_of_open_files() {
    let (clock, grants) = grants();
    let seen = attach(&grants, &clock, 7).await;
    lease(&grants, 7, [DIR, 2, 3, 8, 9]);
    let number = renew(&grants, &clock, 7, seen).await.seq;
    lease(&grants, 7, [3]);
    let listeners = || [DIR, 2, 3, 8, 9].map(|object| grants.listeners(object).count());
    give_back(&grants, u64::MAX, [&[2], &[DIR], &[]]);
    assert_eq!(listeners(), [1; 5], "the number of another leader");
    give_back(&grants, number, [&[2, 3, 9], &[DIR], &[8]]);
    assert_eq!(listeners(), [0, 0, 1, 1, 1]);
    assert!(
        grants.holders(DIR).eq([7]),
        "an offer must find the session"
    );
    lease(&grants, 7, [DIR]);
    give_back(&grants, number, [&[], &[DIR], &[]]);
    assert!(grants.listeners(DIR).eq([7]), "a late copy of the return");
}

#[tokio::test]
async fn the_largest_holder_is_asked_for_its_oldest_leases_and_then_loses_their_trace() {
    let (clock, mut grants) = grants();
    grants.budget = Budget::new(40);
    let small = attach(&grants, &clock, 8).await;
    lease(&grants, 8, 100..110);
    let seen = attach(&grants, &clock, 7).await;
    lease(&grants, 7, [2, 3, DIR]);
    let seen = renew(&grants, &clock, 7, seen).await.seq;
    give_back(&grants, seen, [&[], &[DIR], &[]]);
    lease(&grants, 7, 10..35);
    grants.enforce_budget();
    assert!(
        renew(&grants, &clock, 8, small)
            .await
            .wanted_back
            .is_empty()
    );
    let asked = renew(&grants, &clock, 7, seen).await;
    assert!(!asked.invalidate_all && [2, 3].iter().all(|it| asked.wanted_back.contains(it)));
    assert!(grants.holders(DIR).eq([7]), "its files still have leases");
    give_back(&grants, asked.seq, [&[2, 3], &[], &[]]);
    clock.advance(ASK_PAUSE);
    renew(&grants, &clock, 7, asked.seq).await;
    assert!(grants.holders(DIR).next().is_none());
}

#[tokio::test]
async fn beyond_the_budget_only_the_largest_holder_is_reset() {
    let (clock, mut grants) = grants();
    grants.budget = Budget::new(40);
    let large = attach(&grants, &clock, 7).await;
    lease(&grants, 7, 100..135);
    let small = attach(&grants, &clock, 8).await;
    lease(&grants, 8, 10..20);
    // Idle sessions leave their shares to the others.
    (20..30).for_each(|idle| grants.session_opened(idle));
    clock.advance(LEASE_DURATION);
    grants.enforce_budget();
    assert!(grants.holders(100).eq([7]), "it may have the file open");
    let reset = renew(&grants, &clock, 7, large).await;
    assert!(reset.invalidate_all);
    renew(&grants, &clock, 7, reset.seq).await;
    assert_eq!(grants.table.lock().size(), (10, 12));
    assert!(!renew(&grants, &clock, 8, small).await.invalidate_all);
}
