//! The content of files that two mounts use at once: appends, truncation, buffering, and a paused reader.
//!
//! The scenarios are Python programs, so that no other test's child process inherits and closes their descriptors.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use ozone_tests::Cluster;
use ozone_tests::cluster::binary;

const APPENDS: &str = include_str!("appends.py");
const PAUSES: &str = include_str!("pauses.py");

/// Runs one function of `script`. The script prints requests, one per line, and waits for each reply.
fn run(script: &str, scenario: &str) {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let here = cluster.bucket(&vol, "bucket");
    let second = cluster.mount_again();
    let there = second.path().join(format!("{vol}/bucket"));
    let mut child = Command::new("python3")
        .args(["-u", "-c", &format!("{script}\n{scenario}()")])
        .envs([("HERE", &here), ("THERE", &there), ("OZONE", &binary())])
        .env("OM", cluster.om_address())
        .env("BUCKET", format!("/{vol}/bucket"))
        .env("THERE_PID", second.pid().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut replies = child.stdin.take().unwrap();
    for request in BufReader::new(child.stdout.take().unwrap()).lines() {
        assert_eq!(request.unwrap(), "count commits");
        let commits = cluster.om_requests("Commit") + cluster.om_requests("Batch");
        writeln!(replies, "{commits}").unwrap();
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
fn appends_from_many_buffers_are_not_interleaved() {
    run(APPENDS, "gathered_records");
}

#[test]
fn two_mounts_that_write_one_page_keep_each_others_bytes() {
    run(APPENDS, "one_page");
}

#[test]
fn a_log_that_another_mount_follows_is_buffered_between_the_reads() {
    run(APPENDS, "followed_log");
}

#[test]
fn two_mounts_buffer_disjoint_ranges_and_keep_the_order_of_overlapping_writes() {
    run(APPENDS, "ranges");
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
fn a_mount_whose_lease_has_expired_reads_the_current_content_of_an_open_file() {
    run(PAUSES, "read_after_pause");
}

#[test]
fn a_resumed_mount_reads_the_writes_that_another_mount_began_to_buffer_during_its_pause() {
    run(PAUSES, "opener_resumes");
}
