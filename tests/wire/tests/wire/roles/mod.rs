//! The roles of mounts, gateways and Recon, and the join tokens that grant roles.

mod decommission;
mod join_tokens;
mod requests;
mod secrets;
mod sign_in;
mod subtree;

use ozone_security::settings::CLIENT_FILE;
use ozone_tests::Daemons;

use crate::secure;

/// Runs `ozone admin cert ROLE`, and returns the file.
fn issue(cluster: &Daemons, role: &str, options: &[&str]) -> String {
    let file = secure::path(cluster, &format!("{role}.pem"));
    cluster.succeed(&[&["admin", "cert", role, &file], options].concat());
    file
}

/// The argument that makes a command use the bundle in `file`.
fn using(file: &str) -> String {
    format!("--set={CLIENT_FILE}={file}")
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn assert_fails(cluster: &Daemons, line: &str, reason: &str) {
    let output = cluster.ozone(&words(line));
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && printed.contains(reason),
        "{line}: {output:?}"
    );
}
