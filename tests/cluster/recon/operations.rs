//! The console, gateways and mounts as an operator watches them, before and during an outage.

use nix::sys::signal::Signal;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::Gateway;
use ozone_tests::wait::wait_for;
use ozone_tests::webhdfs::HttpFs;
use ozone_tests::{Daemon, DaemonOptions, Daemons, http};
use serde_json::Value;

use crate::fixture::TIMEOUT;

pub(crate) fn rows(list: &Value) -> &[Value] {
    list.as_array().unwrap()
}

pub(crate) fn await_health(port: u16, wanted: u16) {
    wait_for(TIMEOUT, || {
        let (status, text) = http::get(port, "/health")?;
        (status == wanted).then_some(()).ok_or(text)
    });
}

#[test]
fn gateways_and_mounts_serve_metrics_and_are_unhealthy_while_the_om_hangs() {
    let mut daemons = Daemons::new(DaemonOptions::single_replica());
    daemons.start_servers();
    let mut ports = free_ports(2);
    daemons.spawn_with(
        Daemon::Mount,
        &["-o", &format!("metrics=127.0.0.1:{}", ports[0])],
    );
    wait_for(TIMEOUT, || daemons.ready(Daemon::Mount));
    daemons.set(
        "ozone.s3g.webadmin.http-address",
        &format!("127.0.0.1:{}", ports[1]),
    );
    let (gateway, httpfs) = (Gateway::start(&daemons, "root"), HttpFs::start(&daemons));
    ports.push(
        httpfs
            .client
            .address
            .rsplit(':')
            .next()
            .unwrap()
            .parse()
            .unwrap(),
    );
    daemons.bucket("vol", "bucket");
    assert_eq!(gateway.s3.call("GET", "/", b"").status, 200);
    httpfs.client.status("/vol");
    for (port, prefix) in ports.iter().zip(["fs", "s3", "httpfs"]) {
        // A request is counted after its reply.
        wait_for(TIMEOUT, || {
            let text = http::get(*port, "/prom")?.1;
            text.contains(&format!("\n{prefix}_request_seconds_count"))
                .then_some(())
                .ok_or(text)
        });
    }
    for (signal, status) in [(Signal::SIGSTOP, 503), (Signal::SIGCONT, 200)] {
        daemons.signal(Daemon::Om, signal);
        std::thread::scope(|scope| {
            for port in &ports {
                scope.spawn(move || await_health(*port, status));
            }
        });
    }
}
