//! Join tokens at three SCMs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::SystemClock;
use ozone_common::net::TcpNet;
use ozone_common::rng::OsRng;
use ozone_config::Config;
use ozone_scm::ScmOptions;
use ozone_security::credentials::Credentials;
use ozone_security::identity::Role;
use ozone_security::join::{JoinRole, JoinTerms, JoinToken, Joined};
use ozone_security::settings::CLIENT_FILE;
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_tests::DaemonOptions;
use ozone_tests::scms::{Scms, TIMEOUT};
use ozone_tests::wait::wait_for;

use crate::secure;

pub(crate) fn terms(role: JoinRole) -> JoinTerms {
    JoinTerms {
        roles: [role].into(),
        limits: Default::default(),
        address: None,
        valid: Duration::from_secs(3600),
        uses: 1,
    }
}

pub(crate) async fn create(cluster: &Scms, terms: JoinTerms) -> JoinToken {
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
    let all = ozone_config::scm_addresses(&site, "ozone.scm.security.service.address");
    Signer {
        scm: vec![all.unwrap().remove(n - 1)],
        net: TcpNet::shared(),
        clock: Arc::new(SystemClock::new()),
        rng: Arc::new(OsRng),
    }
}

/// Redeems the token at SCM `n`, as the host with the directory `host`.
pub(crate) async fn redeem(
    cluster: &Scms,
    n: usize,
    token: &JoinToken,
    host: &str,
) -> Result<Joined, String> {
    redeem_as(cluster, n, token, host, "localhost").await
}

pub(crate) async fn redeem_as(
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

pub(crate) async fn enrol(
    cluster: &Scms,
    bundle: &Path,
    role: Role,
) -> Result<Credentials, String> {
    enrol_as(cluster, bundle, role, "id", "localhost").await
}

pub(crate) async fn enrol_as(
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

pub(crate) async fn assert_refused(cluster: &Scms, token: &JoinToken, reason: &str) {
    let refusal = redeem(cluster, 2, token, "intruder").await.unwrap_err();
    assert!(refusal.contains(reason), "{refusal}");
}

/// Starts the first of three SCMs. Also returns its audit directory and the file of root.
pub(crate) fn start() -> (Scms, String, String) {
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

pub(crate) fn audit_lines(dir: &str) -> String {
    let files = std::fs::read_dir(dir).unwrap();
    files
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
        .collect()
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
