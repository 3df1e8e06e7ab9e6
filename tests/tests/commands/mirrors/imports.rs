//! The passes of an import, and a whole move from MinIO. The scripts are in `tests/s3`.

use ozone_tests::cluster::binary;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

use super::site_of;

fn run(script: &str, scenario: &str) {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.acl.enabled=true".to_owned()],
        ..ClusterOptions::default()
    });
    let (program, port) = (binary().display().to_string(), free_ports(1)[0].to_string());
    let arguments = [scenario, &program, &site_of(&cluster), &port];
    S3::of(&cluster, "root").script_with(script, &arguments);
}

#[test]
fn passes_follow_a_source_in_use_until_the_last_opens_the_bucket() {
    run("imports.py", "passes");
}

#[test]
fn versions_locks_and_settings_arrive_or_are_named() {
    run("imports.py", "protections");
}

#[test]
fn damaged_and_unreadable_objects_are_named_and_never_served() {
    run("imports.py", "damage");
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
fn minio_is_copied_at_least_as_fast_as_by_rclone() {
    run("moving_in.py", "rate");
}
