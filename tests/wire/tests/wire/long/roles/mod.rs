//! The long tests of [`crate::roles`].

mod decommission;
mod join_tokens;
mod requests;
mod subtree;

use ozone_tests::Daemons;

use crate::roles::words;

#[track_caller]
fn assert_fails(cluster: &Daemons, line: &str, reason: &str) {
    let output = cluster.ozone(&words(line));
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && printed.contains(reason),
        "{line}: {output:?}"
    );
}
