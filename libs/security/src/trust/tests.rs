use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::*;
use crate::ca::tests::{Cluster, NOW, grant};
use crate::identity::Role;

fn accepts(list: &TrustList, own: &Credentials, peer: &Credentials) -> bool {
    let now = UnixTime::since_unix_epoch(Duration::from_millis(NOW));
    let checks = Checks::new(list.clone(), own).unwrap();
    checks
        .verify(peer.certificate(), peer.authorities(), now)
        .is_ok()
}

fn revoking(serial: u64, id: &str) -> TrustList {
    let revocation = Revocation {
        serial,
        id: id.to_owned(),
        at_ms: NOW,
        until_ms: NOW + 10,
        ..Revocation::default()
    };
    TrustList {
        revocations: vec![revocation],
        ..TrustList::default()
    }
}

#[test]
fn a_revocation_covers_later_renewals_but_no_new_certificate() {
    let cluster = Cluster::new(NOW);
    let (om, first) = (
        cluster.issue(Role::Om, 3, NOW),
        cluster.issue(Role::Client, 4, NOW),
    );
    let mut later = grant(Role::Client, 4, NOW + 1);
    later.serial = 5;
    let renewed = cluster
        .sub
        .issue_in(&later, first.summary().unwrap().lineage, &[])
        .unwrap();
    for list in [revoking(4, ""), revoking(0, "id-4")] {
        assert!(!accepts(&list, &om, &first));
        assert!(!accepts(&list, &om, &renewed));
        assert!(accepts(&list, &om, &cluster.issue_as(&later)));
    }
}

#[test]
fn a_revoked_sub_ca_vouches_only_for_spared_certificates() {
    let cluster = Cluster::new(NOW);
    let [recorded, mut forged] = [3, 3].map(|serial| cluster.issue(Role::Om, serial, NOW));
    let mut list = revoking(0, "id-2");
    list.revocations[0]
        .spared
        .push(crate::digest(recorded.certificate()).into());
    assert!(accepts(&list, &recorded, &recorded));
    assert!(!accepts(&list, &recorded, &forged));
    forged.authorities.insert(0, recorded.certificate().clone());
    assert!(!accepts(&list, &recorded, &forged));
}

#[test]
fn both_roots_work_until_the_old_one_is_retired() {
    let first = Cluster::new(NOW);
    let (root, own_signed) = first
        .sub
        .create_next_root(&grant(Role::Scm, 4, NOW))
        .unwrap();
    let sub = root.create_sub(&grant(Role::ScmSub, 5, NOW)).unwrap();
    let (old, new) = (
        first.issue(Role::Om, 3, NOW),
        Cluster { root, sub }.issue(Role::Om, 6, NOW),
    );
    let mut list = TrustList {
        signing_root_ms: NOW,
        ..TrustList::default()
    };
    assert!(accepts(&list, &old, &new) && accepts(&list, &new, &old));
    assert!(is_outdated(&list, &old).unwrap() && !is_outdated(&list, &new).unwrap());
    let shortened = new.with_root(&own_signed).unwrap();
    assert!(accepts(&list, &new, &shortened) && accepts(&list, &shortened, &new));
    list.oldest_root_ms = NOW;
    assert!(!accepts(&list, &new, &old));
    assert!(is_outdated(&list, &new).unwrap() && !is_outdated(&list, &shortened).unwrap());
}

#[test]
fn an_older_list_takes_no_revocation_back() {
    let known = revoking(4, "");
    assert_eq!(merge(&known, TrustList::default(), NOW), known);
    assert_eq!(merge(&known, known.clone(), NOW), known);
    assert_eq!(
        merge(&known, TrustList::default(), NOW + 10),
        TrustList::default()
    );
}
