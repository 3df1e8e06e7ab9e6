//! The long tests of [`crate::roles::join_tokens`].

use std::time::Duration;

use ozone_common::rng::OsRng;
use ozone_security::credentials::Credentials;
use ozone_security::identity::{Role, Subject};
use ozone_security::join::{JoinRole, JoinTerms, JoinToken};
use ozone_security::settings::JOIN_FILE;
use ozone_tests::scms::TIMEOUT;
use ozone_tests::wait::wait_for;

use crate::roles::join_tokens::{
    assert_refused, audit_lines, create, enrol, enrol_as, redeem, redeem_as, start, terms,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_token_yields_one_server_under_the_names_of_its_host() {
    const OTHER: &str = "192.0.2.7";
    let (cluster, ..) = start();
    let token = create(&cluster, terms(JoinRole::Datanode)).await;
    let refusal = redeem_as(&cluster, 1, &token, "a", OTHER)
        .await
        .unwrap_err();
    assert!(refusal.contains("host token --address"), "{refusal}");
    let bundle = redeem(&cluster, 1, &token, "a")
        .await
        .unwrap()
        .join
        .unwrap();
    let refusal = enrol_as(&cluster, &bundle, Role::Datanode, "id", OTHER)
        .await
        .unwrap_err();
    assert!(refusal.contains("has not joined as"), "{refusal}");

    let address = Some(OTHER.to_owned());
    let named = create(
        &cluster,
        JoinTerms {
            address,
            ..terms(JoinRole::Datanode)
        },
    )
    .await;
    redeem(&cluster, 1, &named, "b").await.unwrap_err();
    let other = redeem_as(&cluster, 1, &named, "b", OTHER).await.unwrap();
    enrol_as(
        &cluster,
        &other.join.unwrap(),
        Role::Datanode,
        "other",
        OTHER,
    )
    .await
    .unwrap();

    let mut count = 0;
    let refusal = loop {
        match enrol_as(
            &cluster,
            &bundle,
            Role::Datanode,
            &count.to_string(),
            "localhost",
        )
        .await
        {
            Ok(_) => count += 1,
            Err(refusal) => break refusal,
        }
        assert!(count < 48);
    };
    assert!(refusal.contains("48 certificates"), "{refusal}");
    redeem(&cluster, 1, &token, "a").await.unwrap_err();
    let valid = || -> Vec<String> {
        let list = cluster.succeed(1, &["admin", "cert", "list"]);
        let rows = list
            .lines()
            .filter(|it| it.contains(" dn ") && it.contains("valid"));
        rows.map(|it| it.split_whitespace().nth(2).unwrap().to_owned())
            .collect()
    };
    let last = (count - 1).to_string();
    assert_eq!(valid(), ["other", last.as_str()]);
    cluster.succeed(1, &["admin", "cert", "revoke", "--host", OTHER]);
    assert_eq!(valid(), [last]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_token_admits_its_hosts_in_its_roles_until_it_expires() {
    let (mut cluster, audit, root) = start();
    let for_two = create(
        &cluster,
        JoinTerms {
            uses: 2,
            ..terms(JoinRole::Scm)
        },
    )
    .await;
    let brief = create(
        &cluster,
        JoinTerms {
            valid: Duration::from_millis(1),
            ..terms(JoinRole::Om)
        },
    )
    .await;
    for n in [2, 3] {
        let joined = redeem(&cluster, n - 1, &for_two, &format!("host{n}")).await;
        cluster
            .daemons
            .set(JOIN_FILE, joined.unwrap().join.unwrap().to_str().unwrap());
        cluster.join(n);
    }
    assert_refused(&cluster, &for_two, "used up").await;
    assert_refused(&cluster, &brief, "is expired").await;

    let token = create(&cluster, terms(JoinRole::Datanode)).await;
    let promoted = token.to_string().replace(".datanode.", ".om.");
    assert_refused(&cluster, &promoted.parse().unwrap(), "unknown").await;
    let other_key = Credentials::load_bundle(root.as_ref()).unwrap();
    let foreign = JoinToken::generate(token.roles().clone(), other_key.certificate(), &OsRng);
    assert_refused(&cluster, &foreign.unwrap(), "does not chain").await;
    let bundle = redeem(&cluster, 3, &token, "host4")
        .await
        .unwrap()
        .join
        .unwrap();
    for role in [
        Role::Datanode,
        Role::Om,
        Role::ScmSub,
        Role::Client,
        Role::Mount,
        Role::Join,
    ] {
        let signed = enrol(&cluster, &bundle, role).await;
        assert_eq!(signed.is_ok(), role == Role::Datanode, "{signed:?}");
    }

    let mount = create(
        &cluster,
        JoinTerms {
            limits: "/+read-only/+squash-root/vol/b/".parse().unwrap(),
            ..terms(JoinRole::Mount)
        },
    )
    .await;
    cluster.kill9(1);
    assert_refused(&cluster, &token, "used up").await;
    redeem(&cluster, 3, &token, "host4").await.unwrap();
    let (a, b) = tokio::join!(
        redeem(&cluster, 2, &mount, "a"),
        redeem(&cluster, 3, &mount, "b")
    );
    let winner = a.ok().xor(b.ok()).expect("one of two hosts");
    assert_eq!(winner.join, None);

    let issued = Credentials::load_bundle(&winner.mount.unwrap()).unwrap();
    let subject = Subject::of_certificate(issued.certificate()).unwrap();
    assert_eq!(subject.id, "/+read-only/+squash-root/vol/b");
    let serial = ozone_security::chain::serial(issued.certificate()).unwrap();
    cluster.succeed(2, &["admin", "cert", "revoke", &serial]);
    for host in ["a", "b"] {
        redeem(&cluster, 2, &mount, host).await.unwrap_err();
    }

    enrol(&cluster, &bundle, Role::Datanode).await.unwrap();
    cluster.succeed(2, &["admin", "cert", "revoke", "--id", "id"]);
    let refusal = enrol(&cluster, &bundle, Role::Datanode).await.unwrap_err();
    assert!(refusal.contains("was revoked"), "{refusal}");

    wait_for(TIMEOUT, || {
        let log = audit_lines(&audit);
        assert!(!log.contains("oz1."), "{log}");
        let expected = ["CREATE_JOIN_TOKEN", "MOUNT", "used up"];
        expected
            .iter()
            .all(|it| log.contains(it))
            .then_some(())
            .ok_or(log)
    });
}
