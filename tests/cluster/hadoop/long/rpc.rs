//! Hadoop RPC at the OM: callers, refusals, retries and failover.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use nix::sys::signal::Signal;
use ozone_tests::hadoop::{Endpoint, FileSystem};
use ozone_tests::java::Jvm;
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(180);

/// Makes changes that fail if they run twice, and leaves the file `dir/kept`.
fn change_names(ofs: &FileSystem, dir: &str) {
    let path = |name: &str| format!("{dir}/{name}");
    assert!(ofs.mkdirs(&path("a")).unwrap());
    let file = ofs.create(&path("a/file"), false).unwrap();
    file.write(dir.as_bytes()).unwrap();
    file.close().unwrap();
    assert!(ofs.rename(&path("a"), &path("b")).unwrap());
    assert!(ofs.rename(&path("b/file"), dir).unwrap());
    assert!(ofs.rename(&path("file"), &path("kept")).unwrap());
    assert!(ofs.delete(&path("b"), true).unwrap());
    assert_eq!(ofs.list(dir).unwrap(), ["kept"]);
    assert_eq!(ofs.read(&path("kept")).unwrap(), dir.as_bytes());
}

/// Starts a proxy that cuts the connection instead of every other reply. Returns its address and its count of replies.
fn lossy_proxy(om: String) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let replies = Arc::new(AtomicUsize::new(0));
    let proxy = (listener.local_addr().unwrap().to_string(), replies.clone());
    let relay = move |mut client: &TcpStream| -> io::Result<()> {
        let mut server = TcpStream::connect(&om)?;
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        loop {
            let mut length = [0; 4];
            server.read_exact(&mut length)?;
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            server.read_exact(&mut frame)?;
            if replies.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                return Ok(());
            }
            client.write_all(&[length.to_vec(), frame].concat())?;
        }
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let _ = (relay(&client), client.shutdown(Shutdown::Both));
        }
    });
    proxy
}

#[test]
#[ignore = "make conformance"]
fn every_call_survives_the_loss_of_its_reply() {
    let jvm = Jvm::start();
    let cluster = Cluster::start(ClusterOptions::default());
    let (proxy, replies) = lossy_proxy(cluster.om_address().to_owned());
    let endpoint = Endpoint::new(&format!("ofs://{proxy}"))
        .with("ozone.client.wait.between.retries.millis", "0");
    let ofs = jvm.connect(&endpoint.with_hsync());
    change_names(&ofs, "/vol/bucket/dir");
    let log = ofs.create("/vol/bucket/log", false).unwrap();
    log.write(b"synced").unwrap();
    log.hsync().unwrap();
    log.close().unwrap();
    assert_eq!(ofs.read("/vol/bucket/log").unwrap(), b"synced");
    ofs.call("createSnapshot", json!(["/vol/bucket", "snap"]));
    ofs.call("deleteSnapshot", json!(["/vol/bucket", "snap"]));
    change_names(&ofs, "/vol/other/dir");
    assert!(ofs.delete("/vol/other", true).unwrap());
    assert_eq!(ofs.list("/vol").unwrap(), ["bucket"]);
    assert!(replies.load(Ordering::Relaxed) > 80);
}

#[test]
#[ignore = "make conformance"]
fn the_jar_acts_as_its_user_and_retries_no_refusal() {
    let jvm = Jvm::start();
    let cluster = Cluster::start(ClusterOptions::default().without_acls());
    let bucket = cluster.bucket("vol", "bucket");
    for (user, id) in [("root", 0), ("daemon", 1), ("stranger", 65_534)] {
        let users = jvm.class("org.apache.hadoop.security.UserGroupInformation");
        let ugi = users.object("createRemoteUser", json!([user]));
        // Any token makes the client start with SASL, as in a YARN container.
        let token = jvm
            .class("org.apache.hadoop.security.token.Token")
            .object("new", json!([]));
        ugi.call("addToken", json!([token.handle()]));
        let ofs = jvm.as_ugi(&ugi).connect(&cluster.ofs());
        ofs.write(&format!("/vol/bucket/{user}/file"), b"").unwrap();
        for path in [bucket.join(user), bucket.join(user).join("file")] {
            let status = fs::metadata(&path).unwrap();
            assert_eq!((status.uid(), status.gid()), (id, id), "{path:?}");
        }
    }

    let ofs = jvm.connect(&cluster.ofs());
    assert!(!ofs.call("getServerDefaults", json!([])).is_null());
    let long = |length| {
        ofs.mkdirs(&format!("/vol/bucket/{}", "n".repeat(length)))
            .unwrap_err()
    };
    let configuration =
        jvm.configuration(&cluster.ofs().with("ozone.om.address", cluster.om_address()));
    let configuration = jvm
        .class("org.apache.hadoop.hdds.conf.OzoneConfiguration")
        .object("new", json!([configuration.handle()]));
    let client = jvm
        .class("org.apache.hadoop.ozone.client.OzoneClientFactory")
        .object("getRpcClient", json!([configuration.handle()]));
    let store = client.object("getObjectStore", json!([]));
    for (refusal, problem) in [
        (long(300), "INVALID_KEY_NAME"),
        (long(9 << 20), "the limit is 8388608"),
        (
            store.throws("listTenant", json!([])),
            "request type 98 is not supported",
        ),
    ] {
        assert!(refusal.trace.contains(problem), "{:.2000}", refusal.trace);
    }
    assert_eq!(ofs.list("/vol/bucket").unwrap().len(), 3);
    assert_eq!(cluster.metric_sum("om_hadoop_exceptions_total"), 0);
    assert!(cluster.metric_sum("om_hadoop_calls_total") > 10);
}

#[test]
#[ignore = "make conformance"]
fn threads_of_one_client_continue_after_a_killed_a_stopped_and_a_paused_leader() {
    let jvm = Jvm::start();
    let mut cluster = Daemons::with_oms(DaemonOptions::default(), 3);
    let endpoint = cluster.ofs().with("ozone.om.client.rpc.timeout", "5s");
    let ofs = jvm.connect(&endpoint.with("ozone.client.wait.between.retries.millis", "200"));
    ofs.mkdirs("/vol/bucket").unwrap();
    let (stop, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        let work = || {
            let _stop = SetOnDrop(&stop);
            while !stop.load(Ordering::Relaxed) {
                change_names(
                    &ofs,
                    &format!("/vol/bucket/{}", rounds.fetch_add(1, Ordering::Relaxed)),
                );
            }
        };
        let threads = [(); 4].map(|()| scope.spawn(work)).len();
        let await_progress = || {
            let goal = rounds.load(Ordering::Relaxed) + threads + 1;
            wait_for(TIMEOUT, || {
                assert!(!stop.load(Ordering::Relaxed), "a thread has failed");
                (rounds.load(Ordering::Relaxed) >= goal)
                    .then_some(())
                    .ok_or("the client is stuck".to_owned())
            });
        };
        await_progress();
        for end in [Daemons::kill9, Daemons::stop] {
            let leader = Daemon::OmNode(cluster.om_leader());
            end(&mut cluster, leader);
            await_progress();
            cluster.start_one(leader);
        }
        let leader = Daemon::OmNode(cluster.om_leader());
        cluster.signal(leader, Signal::SIGSTOP);
        await_progress();
        cluster.signal(leader, Signal::SIGCONT);
        await_progress();
    });
    for round in 0..rounds.into_inner() {
        assert_eq!(ofs.list(&format!("/vol/bucket/{round}")).unwrap(), ["kept"]);
    }
    cluster.assert_equal_oms();
}

#[test]
fn the_pages_of_a_snapshot_diff_continue_after_a_killed_leader() {
    let jvm = Jvm::start();
    let options = DaemonOptions {
        properties: vec![("ozone.om.snapshot.diff.max.page.size", "1")],
        ..DaemonOptions::single_replica()
    };
    let mut cluster = Daemons::with_oms(options, 3);
    let ofs = jvm.connect(
        &cluster
            .ofs()
            .with("ozone.client.wait.between.retries.millis", "200"),
    );
    for name in ["old", "new"] {
        ofs.mkdirs(&format!("/vol/bucket/{}", [name; 20].join("/")))
            .unwrap();
        ofs.call("createSnapshot", json!(["/vol/bucket", name]));
    }
    let diff = || {
        let report = ofs.object(
            "getSnapshotDiffReport",
            json!(["/vol/bucket", "old", "new"]),
        );
        report
            .object("getDiffList", json!([]))
            .call("toString", json!([]))
    };
    let (expected, stop) = (diff(), AtomicBool::new(false));
    assert_eq!(expected.as_str().unwrap().matches('+').count(), 20);
    thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                assert_eq!(diff(), expected);
            }
        });
        cluster.kill9(Daemon::OmNode(cluster.om_leader()));
    });
    assert_eq!(diff(), expected);
}
