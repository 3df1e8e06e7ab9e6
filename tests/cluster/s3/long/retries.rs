//! The long tests of [`crate::retries`].

use std::io::Read;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::content::bytes;
use ozone_tests::s3::{Gateway, S3};
use ozone_tests::signal::kill;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use crate::retries::{Put, paused_document};

#[test]
fn clients_receive_errors_with_and_without_expect_continue() {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "bilbo");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    assert_eq!(s3.call("PUT", "/bucket/there", b"x").status, 200);
    // Larger than all socket buffers.
    let body = bytes(1, 30_000_000);
    let forger = S3 {
        secret: "0".repeat(64),
        ..s3.clone()
    };
    let absent = [("if-none-match", "*")];
    let all = s3.call("PUT", "/nothing-there/key", &body);
    assert_eq!((all.status, all.code()), (404, "NoSuchBucket"));
    let forged = forger.call("PUT", "/bucket/key", &body);
    assert_eq!(forged.code(), "SignatureDoesNotMatch");
    let failed = s3.call_with_headers(("PUT", "/bucket/there", &[]), &absent, &body);
    assert_eq!((failed.status, failed.code()), (412, "PreconditionFailed"));
    // A rejected request gets no `100 Continue`.
    let mut nowhere = Put::send_head(&s3, "/nothing-there/key", &[], &body);
    assert_eq!(nowhere.line(), "HTTP/1.1 404 Not Found");
    let mut forged = Put::send_head(&forger, "/bucket/key", &[], &body);
    assert_eq!(forged.line(), "HTTP/1.1 403 Forbidden");
    let mut good = Put::begin(&s3, "/bucket/key", &[], &body);
    good.finish();
    assert_eq!(good.line(), "HTTP/1.1 200 OK");
    assert!(s3.call("GET", "/bucket/key", b"").body == body);
}

#[test]
fn concurrent_requests_share_a_small_memory_budget() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.s3g.memory=2MB".to_owned()],
        ..ClusterOptions::default()
    });
    let s3 = S3::of(&cluster, "bilbo");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    std::thread::scope(|scope| {
        for n in 0..8 {
            let s3 = &s3;
            scope.spawn(move || {
                let (path, body) = (format!("/bucket/{n}"), bytes(n, 12 << 20));
                let put = s3.call("PUT", &path, &body);
                assert_eq!(put.status, 200, "{}", put.text);
                assert!(s3.call("GET", &path, b"").body == body, "{path}");
            });
        }
    });
    let _paused = paused_document(&S3::of(&cluster, "frodo"));
    let light = s3.call("PUT", "/bucket/light", &bytes(9, 64 << 10));
    assert_eq!(light.status, 200, "{}", light.text);
}

#[test]
fn shutdown_completes_fully_received_requests() {
    let mut daemons = Daemons::new(DaemonOptions::default());
    daemons.start_servers();
    let mut gateway = Gateway::start(&daemons, "bilbo");
    let s3 = gateway.s3.clone();
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    let mut put = Put::begin(&s3, "/bucket/key", &[], b"hello");
    let mut unsent = Put::begin(&s3, "/bucket/unsent", &[], b"hello");
    let om = Pid::from_raw(i32::try_from(daemons.pid(Daemon::Om)).unwrap());
    kill(om, Signal::SIGSTOP).unwrap();
    put.finish();
    gateway.signal(Signal::SIGTERM);
    // The gateway drops requests whose body has not arrived.
    let mut rest = Vec::new();
    let _ = unsent.stream.read_to_end(&mut rest);
    assert!(rest.is_empty(), "{}", String::from_utf8_lossy(&rest));
    assert!(!gateway.listens());
    kill(om, Signal::SIGCONT).unwrap();
    assert_eq!(put.line(), "HTTP/1.1 200 OK");
    assert!(gateway.child.wait().unwrap().success());
    let next = Gateway::start(&daemons, "bilbo");
    assert_eq!(next.s3.call("GET", "/bucket/key", b"").body, b"hello");
    assert_eq!(next.s3.call("GET", "/bucket/unsent", b"").status, 404);
}
