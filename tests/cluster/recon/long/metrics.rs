//! The long tests of [`crate::metrics`].

use std::collections::BTreeSet;
use std::path::Path;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::metrics::values_in;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::Gateway;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, http};

use crate::fixture::{Api, TIMEOUT};

use crate::metrics::{SIZE, await_page};

/// Returns the metrics that the dashboard and the alerts query.
fn queried() -> BTreeSet<String> {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let read = |name| std::fs::read_to_string(deploy.join(name)).unwrap();
    let dashboard = read("grafana-dashboard.json");
    serde_json::from_str::<serde_json::Value>(&dashboard).unwrap();
    let text = dashboard + &read("prometheus-alerts.yml");
    let prefixes = [
        "om_",
        "scm_",
        "datanode_",
        "recon_",
        "raft_",
        "s3_",
        "fs_",
        "process_",
    ];
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
        .map(str::to_owned)
        .collect()
}

#[test]
fn the_discovered_targets_export_all_metrics_of_the_dashboard_and_the_alerts() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    daemons.start_one(Daemon::Recon);
    let (api, of_s3) = (Api::of_daemons(&daemons), free_ports(1)[0]);
    daemons.set(
        "ozone.s3g.webadmin.http-address",
        &format!("127.0.0.1:{of_s3}"),
    );
    let (gateway, data) = (Gateway::start(&daemons, "root"), bytes(1, SIZE));
    write_durably(&daemons.bucket("vol", "bucket").join("file"), &data).unwrap();
    assert_eq!(gateway.s3.call("PUT", "/data", b"").status, 200);
    assert_eq!(gateway.s3.call("PUT", "/data/key", &data).status, 200);
    for command in [
        "sh bucket setquota --space-quota 9GB --namespace-quota 99 /vol/bucket",
        "user quota root --space-quota 99GB --namespace-quota 999",
        "admin backup create",
    ] {
        daemons.succeed(&Vec::from_iter(command.split(' ')));
    }
    let mut ports = vec![api.port, of_s3];
    for group in api.get("/prom/targets").as_array().unwrap() {
        let (_, port) = group["targets"][0]
            .as_str()
            .unwrap()
            .split_once(':')
            .unwrap();
        ports.push(port.parse().unwrap());
    }
    assert_eq!(ports.len(), 5);
    let used = queried();
    assert!(used.len() > 30, "{used:?}");
    wait_for(TIMEOUT, || {
        assert_eq!(gateway.s3.call("GET", "/data/key", b"").status, 200);
        let mut missing = used.clone();
        for port in &ports {
            let text = http::get(*port, "/prom")?.1;
            missing.retain(|name| values_in(&text, name, &[]).is_empty());
        }
        missing
            .is_empty()
            .then_some(())
            .ok_or_else(|| format!("not exported: {missing:?}"))
    });

    let mount = [format!("mount=\"{}\"", daemons.mountpoint().display())];
    await_page(&api, |text| {
        values_in(text, "recon_mount_written_bytes_total", &mount) == [SIZE.to_string()]
    });
    daemons.stop(Daemon::Mount);
    await_page(&api, |text| {
        text.contains("recon_bucket_") && !text.contains("recon_mount_")
    });
}
