//! The labels of metrics, the rights to them, and the files in `deploy/`.

use ozone_tests::content::bytes;
use ozone_tests::http;
use ozone_tests::s3::{S3, endpoint};
use ozone_tests::shell::parse_key;
use ozone_tests::wait::wait_for;

use crate::fixture::{Api, TIMEOUT, with_recon};
use crate::sign_in::{USER, as_tool};

pub(crate) const SIZE: usize = 3 << 20;

pub(crate) fn await_page(api: &Api, condition: impl Fn(&str) -> bool) {
    wait_for(TIMEOUT, || {
        let text = api.send("GET", "/prom", "").text;
        condition(&text).then_some(()).ok_or(text)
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
