//! The content of files that two mounts use at once: appends, truncation, and the fencing of a paused mount.
//!
//! The scenarios are Python programs, so that no other test's child process inherits and closes their descriptors.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::ports::free_ports;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const APPENDS: &str = include_str!("appends.py");
const FENCING: &str = include_str!("fencing.py");
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs one function of `script`. The script prints requests, one per line, and waits for each reply.
fn run(script: &str, scenario: &str) {
    // The second mount outlives a restart, during which another cluster may take the automatic ports.
    let mut cluster = Cluster::start(ClusterOptions {
        sets: vec![format!("ozone.om.address=127.0.0.1:{}", free_ports(1)[0])],
        ..ClusterOptions::default()
    });
    let here = cluster.bucket("vol", "bucket");
    let second = cluster.mount_again();
    let there = second.path().join("vol/bucket");
    let mut child = Command::new("python3")
        .args(["-u", "-c", &format!("{script}\n{scenario}()")])
        .envs([("HERE", &here), ("THERE", &there), ("OZONE", &binary())])
        .env("OM", cluster.om_address())
        .env("THERE_PID", second.pid().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut replies = child.stdin.take().unwrap();
    for request in BufReader::new(child.stdout.take().unwrap()).lines() {
        match request.unwrap().as_str() {
            "await the delegation" => cluster.await_delegation(&there),
            "await the expiry" => wait_for(TIMEOUT, || {
                let expired = cluster.log().contains("session is silent");
                expired.then_some(()).ok_or("no expiry".to_owned())
            }),
            "restart the servers" => {
                cluster.kill9();
                cluster.restart();
            }
            other => assert_eq!(other, "count commits"),
        }
        writeln!(replies, "{}", cluster.om_requests("Commit")).unwrap();
    }
    assert!(child.wait().unwrap().success(), "{scenario} failed");
}

#[test]
fn appends_from_two_mounts_and_the_command_line_are_whole_and_in_order() {
    run(APPENDS, "records");
}

#[test]
fn appends_that_the_kernel_splits_are_not_interleaved() {
    run(APPENDS, "large_records");
}

#[test]
fn two_mounts_that_write_one_page_keep_each_others_bytes() {
    run(APPENDS, "one_page");
}

#[test]
fn writes_are_buffered_until_another_client_opens_the_file_and_again_afterwards() {
    run(APPENDS, "delegation");
}

#[test]
fn a_descriptor_that_has_just_written_sees_the_size_that_another_mount_has_set() {
    run(APPENDS, "size_after_own_write");
}

#[test]
fn random_calls_that_alternate_between_two_mounts_have_the_results_of_a_local_file() {
    run(APPENDS, "exerciser");
}

#[test]
fn a_reader_sees_no_zeros_during_concurrent_truncation() {
    run(APPENDS, "truncation");
}

#[test]
fn a_reader_sees_no_zeros_during_a_truncation_on_its_own_mount() {
    run(APPENDS, "local_truncation");
}

#[test]
fn a_mount_paused_beyond_its_session_loses_only_writes_to_files_that_others_accessed() {
    run(FENCING, "long_pause");
}

#[test]
fn a_late_write_is_refused_although_the_om_restarted_during_the_pause() {
    run(FENCING, "restart");
}

#[test]
fn a_mount_whose_lease_has_expired_reads_the_current_content_of_an_open_file() {
    run(FENCING, "read_after_pause");
}

#[test]
fn a_resumed_mount_reads_the_writes_that_another_mount_began_to_buffer_during_its_pause() {
    run(FENCING, "opener_resumes");
}

#[test]
fn a_reader_fences_a_paused_writer_that_has_regained_its_bucket() {
    run(FENCING, "late_write_after_a_recall");
}
