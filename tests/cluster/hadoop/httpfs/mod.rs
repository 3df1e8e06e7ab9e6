//! The WebHDFS gateway. The scenarios of one test share a cluster, and each has a bucket of its own.

mod attributes;
mod clients;
mod content;
mod names;
mod rights;

use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn each_operation_agrees_with_the_mount() {
    let sets = [
        "ozone.acl.enabled=true",
        "ozone.httpfs.memory=2MB",
        "ozone.om.snapshot.rename.allowed=true",
    ];
    let cluster = Cluster::start(ClusterOptions {
        sets: sets.map(str::to_owned).to_vec(),
        ..ClusterOptions::default()
    });
    let web = cluster.webhdfs();
    let scenarios = [
        content::files_larger_than_the_memory_limit_are_streamed,
        content::only_a_complete_body_is_committed,
        content::of_two_exclusive_creates_one_commits,
        content::a_small_append_is_one_command_and_follows_a_rename,
        content::concat_moves_extents_or_changes_nothing,
        names::a_failed_rename_is_false_and_counted_or_an_exception,
        names::listings_continue_after_a_deleted_name,
        names::usage_comes_from_counters_and_quotas_hold,
        names::snapshots_are_listed_compared_and_read_only,
        attributes::modes_owners_and_times_are_those_of_the_mount,
        attributes::acls_change_as_with_setfacl,
        attributes::concurrent_changes_of_an_acl_all_stay,
        attributes::only_user_attributes_are_open,
        rights::each_request_has_the_rights_of_its_caller,
        rights::a_group_grants_and_a_named_policy_denies,
        rights::web_pages_are_refused,
    ];
    let failed = scenarios.into_iter().filter(|run| {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(&cluster, &web))).is_err()
    });
    assert_eq!(failed.count(), 0);
}
