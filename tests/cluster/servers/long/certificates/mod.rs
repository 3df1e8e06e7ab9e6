//! The life cycle of certificates: renewal, revocation and the rotation of the root.

mod revocation;
mod rotation;

use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::scms::{Scms, TIMEOUT};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const CLIENT_FILE: &str = "ozone.security.client.certificate.file";
const JOIN_FILE: &str = "ozone.security.join.certificate.file";
const SECURE: (&str, &str) = ("ozone.security.enabled", "true");

fn file(cluster: &Daemons, name: &str) -> String {
    cluster.dir().join(name).display().to_string()
}

/// Returns the argument that selects a client file.
fn using(file: &str) -> String {
    format!("--set={CLIENT_FILE}={file}")
}

fn cert(cluster: &Daemons, args: &[&str]) -> String {
    cluster.succeed(&[&["admin", "cert"], args].concat())
}

fn assert_cert_refused(cluster: &Daemons, args: &[&str], words: &[&str]) {
    assert_refused(
        &Refused::from(&cluster.ozone(&[&["admin", "cert"], args].concat())),
        words,
    );
}

fn list(cluster: &Daemons) -> Value {
    serde_json::from_str(&cert(cluster, &["list", "--all", "--json"])).unwrap()
}

/// Returns `field` of all certificates whose `key` has `value`, oldest first.
fn listed(cluster: &Daemons, (key, value): (&str, &str), field: &str) -> Vec<String> {
    let list = list(cluster);
    let all = list["certificates"].as_array().unwrap().iter();
    all.filter(|it| it[key] == value)
        .map(|it| it[field].as_str().unwrap().to_owned())
        .collect()
}

/// Waits until the OM refuses a client file with `reason`.
fn wait_refused(cluster: &Daemons, file: &str, reason: &str) {
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&[&using(file), "sh", "volume", "list"]);
        let is_refused =
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason);
        is_refused.then_some(()).ok_or(format!("{output:?}"))
    });
}

fn mount_with(cluster: &mut Daemons, file: &str) {
    cluster.spawn_with(Daemon::Mount, &[&using(file)]);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
}

/// Starts three SCMs. The first issues the files with which servers join and commands run.
fn three_scms(options: DaemonOptions) -> Scms {
    let mut cluster = Scms::three(options);
    cluster.start_primary();
    issue_join_file(&mut cluster, 1);
    cluster.join(2);
    cluster.join(3);
    let root = file(&cluster.daemons, "root.pem");
    cluster.succeed(1, &["admin", "cert", "client", "root", &root]);
    cluster.daemons.set(CLIENT_FILE, &root);
    cluster
}

fn issue_join_file(cluster: &mut Scms, scm: usize) {
    let join = file(&cluster.daemons, "join.pem");
    cluster.succeed(
        scm,
        &["admin", "cert", "join", "--as=scm,om,datanode", &join],
    );
    cluster.daemons.set(JOIN_FILE, &join);
}
