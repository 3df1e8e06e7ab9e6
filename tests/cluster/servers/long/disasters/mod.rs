//! The long tests of [`crate::disasters`].

mod backups;
mod drill;
mod moves;
mod om_epochs;
mod quorum;
mod scm_epochs;

use ozone_tests::Daemons;

/// Makes the OM report its position now. SCM may otherwise lack the last second before a kill.
pub(crate) fn report_position(cluster: &Daemons) {
    cluster.ozone(&[
        "admin",
        "fsck",
        "--settle",
        "1s",
        "--accept-losses",
        "--dry-run",
    ]);
}
