//! Join tokens at three SCMs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::SystemClock;
use ozone_common::config::Config;
use ozone_common::net::TcpNet;
use ozone_common::rng::OsRng;
use ozone_scm::ScmOptions;
use ozone_security::credentials::Credentials;
use ozone_security::identity::{Role, Subject};
use ozone_security::join::{JoinRole, JoinTerms, JoinToken, Joined};
use ozone_security::settings::{CLIENT_FILE, JOIN_FILE};
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_tests::DaemonOptions;
use ozone_tests::scms::{Scms, TIMEOUT};
use ozone_tests::wait::wait_for;

use crate::secure;

fn terms(role: JoinRole) -> JoinTerms {
    JoinTerms {
        roles: [role].into(),
        limits: Default::default(),
        address: None,
        valid: Duration::from_secs(3600),
        uses: 1,
    }
}

async fn create(cluster: &Scms, terms: JoinTerms) -> JoinToken {
    let site = Config::from_pairs(cluster.daemons.properties().clone()).unwrap();
    let dir = cluster.dir(1).display().to_string();
    let own = site.with([
        ("ozone.scm.node.id", "scm1"),
        ("ozone.metadata.dirs", dir.as_str()),
    ]);
    let options = ScmOptions::new(own.unwrap());
    let token = ozone_scm::create_join_token(&options, &terms)
        .await
        .unwrap();
    token.to_string().parse().unwrap()
}

fn signer(cluster: &Scms, n: usize) -> Signer {
    let site = Config::from_pairs(cluster.daemons.properties().clone()).unwrap();
    let all = ozone_common::config::scm_addresses(&site, "ozone.scm.security.service.address");
    Signer {
        scm: vec![all.unwrap().remove(n - 1)],
        net: TcpNet::shared(),
        clock: Arc::new(SystemClock::new()),
        rng: Arc::new(OsRng),
    }
}

/// Redeems the token at SCM `n`, as the host with the directory `host`.
async fn redeem(cluster: &Scms, n: usize, token: &JoinToken, host: &str) -> Result<Joined, String> {
    redeem_as(cluster, n, token, host, "localhost").await
}

async fn redeem_as(
    cluster: &Scms,
    n: usize,
    token: &JoinToken,
    host: &str,
    name: &str,
) -> Result<Joined, String> {
    let dir = cluster.daemons.dir().join(host);
    let joined = token.redeem(&signer(cluster, n), name, &dir, &dir).await;
    joined.map_err(|error| error.to_string())
}

async fn enrol(cluster: &Scms, bundle: &Path, role: Role) -> Result<Credentials, String> {
    enrol_as(cluster, bundle, role, "id", "localhost").await
}

async fn enrol_as(
    cluster: &Scms,
    bundle: &Path,
    role: Role,
    id: &str,
    name: &str,
) -> Result<Credentials, String> {
    let wanted = CertificateSpec {
        role,
        id: id.into(),
        hosts: vec![name.into()],
        valid: None,
    };
    let identity = secure::identity(Credentials::load_bundle(bundle).unwrap());
    let all = Signer::new((1..=3).flat_map(|n| signer(cluster, n).scm).collect());
    let signed = all.sign(&wanted, identity).await;
    signed.map_err(|error| error.to_string())
}

async fn assert_refused(cluster: &Scms, token: &JoinToken, reason: &str) {
    let refusal = redeem(cluster, 2, token, "intruder").await.unwrap_err();
    assert!(refusal.contains(reason), "{refusal}");
}

/// Starts the first of three SCMs. Also returns its audit directory and the file of root.
fn start() -> (Scms, String, String) {
    let mut cluster = Scms::three(DaemonOptions {
        properties: vec![("ozone.security.enabled", "true")],
        ..DaemonOptions::default()
    });
    let [audit, root] = ["audit", "root.pem"].map(|name| secure::path(&cluster.daemons, name));
    cluster.daemons.set("ozone.audit.dir", &audit);
    cluster.start_primary();
    cluster.succeed(1, &["admin", "cert", "client", "root", &root]);
    cluster.daemons.set(CLIENT_FILE, &root);
    (cluster, audit, root)
}

fn audit_lines(dir: &str) -> String {
    let files = std::fs::read_dir(dir).unwrap();
    files
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
        .collect()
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
async fn failed_joins_do_not_flood_the_audit_log() {
    let (cluster, audit, _) = start();
    let token = create(&cluster, terms(JoinRole::Mount)).await;
    let unknown = token
        .to_string()
        .replace(".mount.", ".om.")
        .parse()
        .unwrap();
    for _ in 0..110 {
        redeem(&cluster, 1, &unknown, "a").await.unwrap_err();
    }
    redeem(&cluster, 1, &token, "a").await.unwrap();
    let log = wait_for(TIMEOUT, || match audit_lines(&audit) {
        log if log.contains("MOUNT") => Ok(log),
        log => Err(log),
    });
    let counts = ["op=JOIN", "LINES_OMITTED"].map(|op| log.matches(op).count());
    assert_eq!(counts, [101, 4], "{log}");
}
