//! A leading OM that is cut off together with some clients, while the others elect a new one.

use std::process::{Child, Stdio};
use std::thread;

use ozone_tests::wait::wait_for;

use super::cluster::{Cluster, Role, Server};
use super::faults::Failure;
use super::survival::{program, run};
use crate::long::TIMEOUT;

/// Starts `ozone sh` on the host of `om`, with that OM as its only address.
fn shell_beside(cluster: &Cluster, om: Server, [noun, verb]: [&str; 2], path: &str) -> Child {
    let url = format!("o3://{}:9862/s3v/{path}", super::network::address(om.host));
    let mut shell = cluster.command(&["sh", noun, verb, &url]);
    shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    cluster.network.on(om.host, || shell.spawn().unwrap())
}

/// With `asleep`, the leader is also stopped until it has been replaced, and finds the requests when it wakes.
///
/// The read on the mount is a single request, so that no other one can hide a stale reply by blocking.
fn cut_off_leader(cluster: &mut Cluster, asleep: bool) {
    let old = cluster.leader(Role::Om);
    let (inside, outside) = (cluster.mount(&[], Some(old.host)), cluster.mount(&[], None));
    let [mut reader, mut writer, mut majority] = [&inside, &inside, &outside].map(program);
    let dir = format!("bucket/{asleep}");
    run(
        &mut majority,
        &format!("mkdir {dir}; mkdir {dir}/w; store {dir}/file 1 10"),
    );
    run(&mut writer, &format!("open dir {dir}/w RDONLY"));
    let before = run(
        &mut reader,
        &format!("open file {dir}/file RDONLY; open_size file"),
    );
    assert_eq!(before, "10");

    Failure::Isolate.begin(cluster, old);
    let new_bucket = format!("made-{asleep}");
    let mut early = shell_beside(cluster, old, ["bucket", "create"], &new_bucket);
    let request = format!("mkdir {dir}/w/mount");
    let write = thread::spawn(move || writer.call(&request).and_then(|_| writer.call("fsync dir")));
    if asleep {
        Failure::Stop.begin(cluster, old);
    }
    run(
        &mut majority,
        &format!("open file {dir}/file WRONLY APPEND; write file 2 10; fsync file"),
    );
    let read = thread::spawn(move || reader.call("open_size file"));
    let mut late = shell_beside(cluster, old, ["key", "info"], &format!("{dir}/file"));
    if asleep {
        Failure::Stop.end(cluster, old);
    }

    // The shells give up or keep trying. Either way they have asked the old leader.
    let refused = cluster.requests(old, "");
    wait_for(TIMEOUT, || {
        match cluster.requests(old, "") > refused + 20 && !cluster.leads(old) {
            true => Ok(()),
            false => Err(format!("{old} still leads, or gets no requests")),
        }
    });
    for shell in [&mut early, &mut late] {
        let status = shell.try_wait().unwrap();
        assert!(
            !status.is_some_and(|status| status.success()),
            "{old} has served a shell"
        );
    }
    assert!(
        !write.is_finished(),
        "a write has ended: {:?}",
        write.join()
    );
    assert!(!read.is_finished(), "a read has ended: {:?}", read.join());

    Failure::Isolate.end(cluster, old);
    assert_eq!(read.join().unwrap(), Ok("20".to_owned()));
    assert_eq!(write.join().unwrap(), Ok(String::new()));
    run(&mut majority, &format!("size {dir}/w/mount"));
    if early.wait().unwrap().success() {
        run(&mut majority, &format!("size {new_bucket}"));
    }
    let late = late.wait_with_output().unwrap();
    let is_fresh = String::from_utf8_lossy(&late.stdout).contains("\"dataSize\" : 20,");
    assert!(is_fresh || !late.status.success(), "{late:?}");
    cluster.await_health(old);
}

#[test]
fn an_isolated_leader_serves_no_stale_read_and_acknowledges_no_write() {
    let mut cluster = Cluster::start(&["bucket"]);
    for asleep in [false, true] {
        cut_off_leader(&mut cluster, asleep);
    }
    cluster.assert_equal_replicas();
}
