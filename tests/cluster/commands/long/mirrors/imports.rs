//! The long tests of [`crate::mirrors::imports`].

use ozone_tests::s3::Gateway;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use crate::mirrors::imports::{run_in, run_on};
use crate::mirrors::site_of;

fn with_acls() -> ClusterOptions {
    ClusterOptions::default().with("ozone.acl.enabled=true")
}

fn run(script: &str, scenario: &str) {
    let cluster = Cluster::start(with_acls().with("ozone.lifecycle.service.interval=200ms"));
    run_in(&cluster, script, scenario);
}

fn run_shared(scenario: &str) {
    run_in(&Cluster::shared_with(with_acls()), "imports.py", scenario);
}

fn run_on_daemons(cluster: &Daemons, scenario: &str, more: &[String]) {
    let (gateway, site) = (Gateway::start(cluster, "root"), cluster.site_file());
    run_on(
        &gateway.s3,
        &site.display().to_string(),
        ["moving_in.py", scenario],
        more,
    );
}

#[test]
fn passes_follow_a_source_in_use_until_the_last_opens_the_bucket() {
    run_shared("passes");
}

#[test]
fn versions_locks_and_settings_arrive_or_are_named() {
    run_shared("protections");
}

#[test]
fn damaged_and_unreadable_objects_are_named_and_never_served() {
    run_shared("damage");
}

#[test]
fn a_listing_continues_at_a_marker_that_the_store_has_not_encoded() {
    run_shared("raw_markers");
}

#[test]
fn the_last_pass_finds_the_entries_that_the_listing_of_versions_has_skipped() {
    run_shared("short_listing");
}

#[test]
fn a_transient_refusal_never_counts_as_a_damaged_object() {
    run_shared("transient_refusals");
}

#[test]
fn lifecycle_rules_wait_for_the_last_pass_and_no_other_owner_gets_the_data() {
    run("imports.py", "target");
}

#[test]
fn a_target_that_others_can_read_gets_no_object_without_a_waiver() {
    run_shared("readers");
}

#[test]
fn minio_moves_in_under_a_writer_and_its_applications_change_only_the_endpoint() {
    run("moving_in.py", "applications");
}

#[test]
fn minio_keeps_its_hidden_keys_and_its_encrypted_uploads() {
    run("moving_in.py", "oddities");
}

#[test]
fn minio_users_arrive_with_their_rights_and_take_no_existing_name() {
    run("moving_in.py", "users");
}

#[test]
fn minio_users_that_have_lost_rights_since_their_import_are_named() {
    run("moving_in.py", "revocations");
}

#[test]
fn minio_users_that_have_lost_all_keys_here_regain_nothing_by_a_mapping() {
    run("moving_in.py", "last_keys");
}

#[test]
fn minio_with_four_drives_keeps_the_same_oddities() {
    run("moving_in.py", "erasure");
}

#[test]
fn minio_moves_in_although_the_leader_dies_during_a_pass() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    let oms = [1, 2, 3].map(Daemon::OmNode);
    run_on_daemons(
        &cluster,
        "failover",
        &oms.map(|it| cluster.pid(it).to_string()),
    );
    for om in oms {
        if cluster.ended(om).is_some() {
            cluster.start_one(om);
        }
    }
    cluster.assert_equal_oms();
    cluster.assert_fsck_passes("/");
}

#[test]
fn minio_and_its_version_ids_wait_for_the_finalization_of_an_upgrade() {
    let options = DaemonOptions {
        properties: vec![
            ("ozone.om.init.default.layout.version", "17"),
            ("hdds.scm.init.default.layout.version", "9"),
        ],
        ..DaemonOptions::single_replica()
    };
    let (cluster, finalized) = (
        Daemons::with_oms(options, 1),
        Cluster::start(ClusterOptions::single_replica()),
    );
    run_on_daemons(&cluster, "upgrade", &[site_of(&finalized)]);
}

#[test]
fn minio_with_more_objects_than_are_in_transit_is_copied_whole() {
    run("moving_in.py", "amounts");
}
