//! The roles of mounts, gateways and Recon, and the join tokens that grant roles.

pub(crate) mod decommission;
mod join_files;
pub(crate) mod join_tokens;
mod secrets;
mod sign_in;
mod subtree;

use ozone_security::settings::CLIENT_FILE;
use ozone_tests::Daemons;

use crate::secure;

/// Runs `ozone admin cert ROLE`, and returns the file.
pub(crate) fn issue(cluster: &Daemons, role: &str, options: &[&str]) -> String {
    let file = secure::path(cluster, &format!("{role}.pem"));
    cluster.succeed(&[&["admin", "cert", role, &file], options].concat());
    file
}

/// The argument that makes a command use the bundle in `file`.
pub(crate) fn using(file: &str) -> String {
    format!("--set={CLIENT_FILE}={file}")
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}
