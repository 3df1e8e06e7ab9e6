//! The content of files that two mounts use at once: appends, truncation, buffering, and a paused reader.
//!
//! The scenarios are Python programs, so that no other test's child process inherits and closes their descriptors.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use ozone_tests::Cluster;
use ozone_tests::cluster::binary;

pub(crate) const APPENDS: &str = include_str!("appends.py");
pub(crate) const PAUSES: &str = include_str!("pauses.py");

/// Runs one function of `script`. The script prints requests, one per line, and waits for each reply.
pub(crate) fn run(script: &str, scenario: &str) {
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
fn a_log_that_another_mount_follows_is_buffered_between_the_reads() {
    run(APPENDS, "followed_log");
}

#[test]
fn a_resumed_mount_reads_the_writes_that_another_mount_began_to_buffer_during_its_pause() {
    run(PAUSES, "opener_resumes");
}

#[test]
fn a_writev_of_many_short_buffers_is_not_interleaved() {
    run(APPENDS, "batches_of_lines");
}

#[test]
fn sendfile_finds_the_append_that_another_mount_has_synced() {
    run(APPENDS, "sendfile_after_append");
}
