//! The labels of metrics, the rights to them, and the files in `deploy/`.

use std::collections::BTreeSet;
use std::path::Path;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::metrics::values_in;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::{Gateway, S3, endpoint};
use ozone_tests::shell::parse_key;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, http};

use crate::fixture::{Api, TIMEOUT, with_recon};
use crate::sign_in::{USER, as_tool};

const SIZE: usize = 3 << 20;

fn await_page(api: &Api, condition: impl Fn(&str) -> bool) {
    wait_for(TIMEOUT, || {
        let text = api.send("GET", "/prom", "").text;
        condition(&text).then_some(()).ok_or(text)
    });
}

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

#[test]
fn a_bucket_is_named_only_to_monitoring_users_and_only_while_it_exists() {
    let cluster = with_recon(1, &["ozone.security.enabled=true"]);
    let (guest, endpoint) = (Api::of(&cluster), endpoint(&cluster));
    let [id, secret] = parse_key(&cluster.succeed(&["s3", "createkey"]));
    let s3 = S3 {
        endpoint,
        id,
        secret,
    };
    let [monitor, user] = ["prometheus", USER].map(|it| as_tool(&guest, &cluster.create_key(it)));
    let s3_key = parse_key(&cluster.succeed(&["s3", "createkey", "-u", "prometheus"]));
    let by_s3 = as_tool(&guest, &s3_key);
    assert_eq!(s3.call("PUT", "/payroll", b"").status, 200);
    assert_eq!(s3.call("PUT", "/payroll/key", &bytes(1, SIZE)).status, 200);
    assert_eq!(s3.call("GET", "/payroll/key", b"").status, 200);
    assert_eq!(s3.call("HEAD", "/invented/key", b"").status, 404);
    cluster.succeed(&[
        "sh",
        "bucket",
        "setquota",
        "--namespace-quota",
        "1",
        "/s3v/payroll",
    ]);
    for line in [
        r#"recon_findings{rule="quota",severity="warning",object="/s3v/payroll"} 1"#,
        r#"recon_bucket_quota_names{bucket="/s3v/payroll"} 1"#,
        r#"s3_requests_total{op="HeadObject",status="404"} 1"#,
        &format!(r#"recon_bucket_used_bytes{{bucket="/s3v/payroll"}} {SIZE}"#),
        &format!(r#"s3_received_bytes_total{{op="PutObject"}} {SIZE}"#),
        &format!(r#"s3_sent_bytes_total{{op="GetObject"}} {SIZE}"#),
    ] {
        await_page(&monitor, |text| {
            assert!(!text.contains("invented"), "{text}");
            text.lines().any(|it| it == line)
        });
    }
    let open = http::get(cluster.om_http(), "/prom").unwrap().1;
    let [of_user, of_s3_key] = [&user, &by_s3].map(|api| api.send("GET", "/prom", "").text);
    for text in [open, of_user, of_s3_key] {
        assert!(
            text.contains("s3_requests_total") && !text.contains("payroll"),
            "{text}"
        );
    }
    let statuses = [&guest, &user, &by_s3, &monitor].map(|api| api.status("/prom/targets"));
    assert_eq!(statuses, [401, 403, 403, 200]);
    assert_eq!(monitor.status("findings"), 403);

    for path in ["/payroll/key", "/payroll"] {
        assert_eq!(s3.call("DELETE", path, b"").status, 204);
    }
    await_page(&monitor, |text| {
        text.contains("recon_omitted_objects") && !text.contains("payroll")
    });
}

#[test]
fn the_quotas_of_volumes_and_directories_have_series_that_follow_their_paths() {
    let cluster = with_recon(1, &[]);
    let (api, bucket) = (Api::of(&cluster), cluster.bucket("vol", "homes"));
    std::fs::create_dir_all(bucket.join("staff/ann/mail")).unwrap();
    cluster.sh("volume setquota --namespace-quota 5 /vol");
    cluster.sh("key setquota --namespace-quota 7 /vol/homes/staff/ann");
    for line in [
        r#"recon_volume_quota_names{volume="/vol"} 5"#,
        r#"recon_volume_used_names{volume="/vol"} 1"#,
        r#"recon_directory_quota_names{directory="/vol/homes/staff/ann"} 7"#,
        r#"recon_directory_used_names{directory="/vol/homes/staff/ann"} 1"#,
    ] {
        await_page(&api, |text| text.lines().any(|it| it == line));
    }
    std::fs::rename(bucket.join("staff"), bucket.join("alumni")).unwrap();
    await_page(&api, |text| {
        text.contains("/alumni/ann") && !text.contains("/staff")
    });
    std::fs::remove_dir_all(bucket.join("alumni")).unwrap();
    await_page(&api, |text| !text.contains("{directory="));
}
