//! The long tests of [`crate::roles::decommission`].

use ozone_tests::Daemon;

use crate::roles::decommission::assert_revoked_by;

#[test]
fn the_revocation_of_an_om_outlasts_an_outage_of_scm_and_the_death_of_the_leader() {
    assert_revoked_by(|cluster, leader, decommission| {
        cluster.kill9(Daemon::Scm);
        cluster.ozone(decommission);
        cluster.kill9(leader);
        cluster.start_one(Daemon::Scm);
        cluster.start_one(leader);
    });
}
