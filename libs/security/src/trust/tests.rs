use std::collections::BTreeSet;
use std::time::Duration;

use ozone_common::rng::OsRng;
use ozone_proto::scm::PublicHost;
use ozone_rpc::tls::PeerWatch;
use rustls::pki_types::UnixTime;

use super::*;
use crate::ca::CertificateAuthority;
use crate::ca::tests::{Cluster, NOW, grant};
use crate::identity::Role;
use crate::live::LiveCredentials;
use crate::oids::Oids;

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

#[tokio::test]
async fn the_connection_of_a_user_ends_with_the_certificate() {
    const LONG_AGO: u64 = 1_000_000_000_000;
    let cluster = Cluster::new(LONG_AGO);
    let [om, user] = [Role::Om, Role::Client].map(|role| cluster.issue(role, 3, LONG_AGO));
    let checks = Checks::new(TrustList::default(), &om).unwrap();
    let (_sender, checks) = tokio::sync::watch::channel(checks.into());
    let verifier = super::verifier::Verifier {
        checks,
        allows_anonymous: false,
    };
    let end = |peer: &Credentials| verifier.distrusted(vec![peer.certificate().clone()]);
    tokio::select! {
        biased;
        () = end(&om) => panic!("the connection of a server has ended"),
        () = end(&user) => {}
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
        .create_next_root(&grant(Role::Scm, 4, NOW), Oids::Short)
        .unwrap();
    let sub = root
        .create_sub(&grant(Role::ScmSub, 5, NOW), Oids::Short)
        .unwrap();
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

/// Returns the CAs of a cluster of 0.5.0 after a rotation.
fn with_long_oids() -> Cluster {
    let next = grant(Role::Scm, 4, NOW);
    let (root, own_signed) = Cluster::new(NOW)
        .root
        .create_next_root(&next, Oids::Long)
        .unwrap();
    let root = root.credentials().with_root(&own_signed).unwrap();
    let root = CertificateAuthority::from_credentials(root).unwrap();
    let sub = root
        .create_sub(&grant(Role::ScmSub, 5, NOW), Oids::Long)
        .unwrap();
    Cluster { root, sub }
}

fn largest_arc(of: &Credentials) -> u64 {
    let mut arcs = Vec::new();
    for certificate in of.authorities().iter().chain([of.certificate()]) {
        for extension in parse(certificate).unwrap().extensions() {
            arcs.extend(extension.oid.iter().unwrap());
        }
    }
    arcs.into_iter().max().unwrap()
}

#[test]
fn renewals_with_short_oids_keep_trust_and_lineage_and_are_spread() {
    let before = with_long_oids();
    let old = before.issue(Role::Client, 6, NOW);
    let summary = old.summary().unwrap();
    assert_eq!((summary.oids, summary.root_ms), (Oids::Long, NOW));
    let root = before.root.root_with_short_oids().unwrap();
    let root = CertificateAuthority::from_credentials(root).unwrap();
    let sub = root
        .create_sub(&grant(Role::ScmSub, 7, NOW), Oids::Short)
        .unwrap();
    let new = sub
        .issue_in(&grant(Role::Client, 8, NOW), summary.lineage, &[])
        .unwrap();
    assert!(largest_arc(&new) < 1 << 28 && largest_arc(&old) > 1 << 31);

    let mut list = TrustList {
        signing_root_ms: NOW,
        oldest_root_ms: NOW,
        ..TrustList::default()
    };
    assert!(accepts(&list, &old, &new) && accepts(&list, &new, &old));
    assert!(!accepts(&revoking(6, ""), &old, &new));

    let [old, new] = [old, new].map(|it| LiveCredentials::new(it).unwrap());
    let wait_s = |live: &LiveCredentials, list: &TrustList| {
        live.learn(list.clone(), NOW).unwrap();
        let mut turn = UpgradeTurn::default();
        (0..=20).find(|it| turn.has_come(live, Duration::from_secs(*it), &OsRng))
    };
    assert_eq!(wait_s(&old, &list), None);
    list.short_oids = true;
    assert_eq!(wait_s(&new, &list), None);
    let turns = BTreeSet::from_iter((0..100).map(|_| wait_s(&old, &list).unwrap()));
    assert!(turns.len() > 10, "{turns:?}");
}

#[test]
fn only_the_role_of_a_public_name_renews_for_it() {
    let cluster = Cluster::new(NOW);
    let renews = |role, host: &str| {
        let list = TrustList {
            public_hosts: vec![PublicHost {
                node_type: Role::Gateway.node_type().to_owned(),
                host: host.to_owned(),
            }],
            ..TrustList::default()
        };
        is_outdated(&list, &cluster.issue(role, 3, NOW)).unwrap()
    };
    assert!(renews(Role::Gateway, "s3.example") && !renews(Role::Recon, "s3.example"));
    assert!(!renews(Role::Gateway, "localhost") && !renews(Role::Om, "s3.example"));
}
