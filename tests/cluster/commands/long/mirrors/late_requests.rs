//! A request of an earlier command takes effect after the next command has inspected the target.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::thread;

use ozone_tests::minio::Minio;
use ozone_tests::{Cluster, ClusterOptions};

use super::stores::Site;
use ozone_tests::wait::wait_for;
use std::process::Stdio;

use super::{MIB, MOVES, RUN, mirrored};
use crate::mirrors::{
    Host, PATIENCE, Running, TREE, assert_equal, command, exiting_with, interrupt, mirror,
    mirrored_on, script, snapshots, without_history,
};

/// Stands for the address of the proxy in a command line or a marker.
const PROXY: &str = "PROXY";

/// Holds back the requests that contain a marker.
#[derive(Default)]
struct Gate {
    marker: String,
    reached: OnceLock<()>,
    opened: OnceLock<()>,
}

impl Gate {
    fn forward(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let (mut buffer, mut seen) = (vec![0; MIB], Vec::new());
        while let length @ 1.. = from.read(&mut buffer)? {
            seen.drain(..seen.len().saturating_sub(self.marker.len()));
            seen.extend_from_slice(&buffer[..length]);
            if String::from_utf8_lossy(&seen).contains(&self.marker) {
                self.reached.get_or_init(|| ());
                self.opened.wait();
            }
            to.write_all(&buffer[..length])?;
        }
        Ok(())
    }

    fn serve(&self, client: &TcpStream, server: &TcpStream) {
        // Either end may close its connection at any time.
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = io::copy(&mut &*server, &mut &*client);
                let _ = client.shutdown(Shutdown::Write);
            });
            let _ = self.forward(client, server);
            let _ = server.shutdown(Shutdown::Write);
        });
    }
}

/// A command whose request waits in a proxy.
struct Delayed(Running, Arc<Gate>);

impl Delayed {
    /// Returns once the command has sent `marker` to `server`, which is an OM or the store.
    fn start(host: &impl Host, server: &str, line: &str, marker: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let gate = Arc::new(Gate {
            marker: marker.replace(PROXY, &address),
            ..Gate::default()
        });
        let (shared, server) = (gate.clone(), server.to_owned());
        thread::spawn(move || {
            for client in listener.incoming() {
                let (gate, server) = (shared.clone(), TcpStream::connect(&server).unwrap());
                thread::spawn(move || gate.serve(&client.unwrap(), &server));
            }
        });
        let mut command = command(host, &line.replace(PROXY, &address));
        command.env("AWS_ENDPOINT_URL", format!("http://{address}"));
        let mut running = Running(command.stdout(Stdio::null()).spawn().unwrap());
        wait_for(PATIENCE, || {
            assert_eq!(running.0.try_wait().unwrap(), None, "{line}");
            gate.reached.get().ok_or(format!("no request has {marker}"))
        });
        Self(running, gate)
    }

    /// Delivers the request, and returns whether the command succeeds.
    fn finish(self) -> bool {
        let Self(mut running, gate) = self;
        gate.opened.set(()).unwrap();
        running.0.wait().unwrap().success()
    }
}

#[test]
fn a_restore_continues_in_a_bucket_that_was_created_or_fenced_late() {
    // With ACLs, a new owner would change the root of the read-only target.
    let cluster = Cluster::start(ClusterOptions::default().without_acls());
    let (cluster, source, _) = mirrored_on(cluster);
    cluster.sh("bucket update vol/target --user the-owner");
    // The creation names the owner, and the fence names the origin.
    for (bucket, marker) in [("created", "the-owner"), ("fenced", "/vol/target")] {
        let line = format!("restore vol/target o3://PROXY/vol/{bucket}");
        let next = Delayed::start(&cluster, cluster.om_address(), &line, marker);
        let copy = source.with_file_name(bucket);
        interrupt(
            &cluster,
            &format!("restore vol/target vol/{bucket}"),
            &copy.join("one"),
        );
        assert!(next.finish(), "{bucket}");
        assert_equal(&source, &copy, bucket);
    }
}

#[test]
fn a_mirror_continues_a_round_that_began_late() {
    let (cluster, source, target) = mirrored();
    script(&source, "seq 999 >new");
    let line = "run vol/source o3://PROXY/vol/target";
    let next = Delayed::start(&cluster, cluster.om_address(), line, "/vol/source");
    interrupt(&cluster, RUN, &target.join("new"));
    assert!(next.finish());
    assert_equal(&source, &target, "after the round");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&cluster, &target).len()
        ),
        (1, 1)
    );
}

#[test]
fn a_mirror_continues_after_a_late_manifest() {
    let site = Site::with(Minio::start());
    let source = site.cluster.bucket("vol", "source");
    let line = "run vol/source s3://backup/m";
    let next = Delayed::start(&site, &site.minio.s3.endpoint, line, "PUT /");
    mirror(&site, line);
    script(&source, TREE);
    assert!(next.finish());
    mirror(&site, "restore s3://backup/m vol/copy");
    assert_equal(&source, &source.with_file_name("copy"), "in the store");
}

#[test]
fn a_failback_keeps_the_common_round_that_is_recorded_late() {
    let (cluster, source, target) = mirrored();
    mirror(&cluster, "failover vol/target");
    script(&target, MOVES);
    let line = "failback o3://PROXY/vol/target o3://PROXY/vol/source";
    // Each update of the target names the source, but only the last one by this command's address.
    let [first, next] = ["PROXY/vol/source", "/vol/source"]
        .map(|marker| Delayed::start(&cluster, cluster.om_address(), line, marker));
    // Only its delayed request matters.
    first.finish();
    let has_succeeded = next.finish();
    exiting_with(0, &cluster, "failback vol/target vol/source");
    script(&source, "echo >again");
    mirror(&cluster, RUN);
    assert_equal(&source, &target, "after the next round");
    assert!(has_succeeded);
}
