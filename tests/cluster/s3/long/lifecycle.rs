//! The long tests of [`crate::lifecycle`].

use std::fs;

use ozone_tests::s3::{Gateway, S3};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, content};

use crate::lifecycle::TIMEOUT;

#[test]
fn rules_expire_keys_versions_markers_and_uploads_and_convert_data() {
    let sets = [
        "ozone.lifecycle.day=100ms",
        "ozone.lifecycle.service.interval=200ms",
    ];
    let cluster = Cluster::start(ClusterOptions {
        datanodes: 5,
        sets: sets.map(String::from).to_vec(),
        ..Default::default()
    });
    let s3 = S3::of(&cluster, "root");
    s3.script("lifecycle.py");
    wait_for(TIMEOUT, || {
        let info = cluster.sh("bucket info /s3v/ageing");
        (!info.contains("conversion")).then_some(()).ok_or(info)
    });
    assert!(cluster.metric_sum("om_compaction_rewritten_bytes_total") > 0);
    assert!(s3.call("GET", "/ageing/cold", b"").body == Vec::from_iter(0..=255u8).repeat(600));

    let bucket = cluster.bucket("vol", "bucket");
    let logs = bucket.join("logs/old");
    fs::create_dir_all(&logs).unwrap();
    fs::write(bucket.join("logs.txt"), "kept").unwrap();
    (0..140).for_each(|n| fs::write(logs.join(n.to_string()), "line").unwrap());
    fs::hard_link(logs.join("1"), bucket.join("link")).unwrap();
    let open = fs::File::open(logs.join("0")).unwrap();
    cluster.sh("snapshot create /vol/bucket before");
    cluster.sh("bucket lifecycle set /vol/bucket --id logs --prefix logs/ --expire 1");
    wait_for(TIMEOUT, || match fs::read_dir(&logs).unwrap().count() {
        0 => Ok(()),
        left => Err(format!("{left} files are left")),
    });
    assert_eq!(std::io::read_to_string(open).unwrap(), "line");
    for kept in ["logs.txt", "link", ".snapshot/before/logs/old/7"] {
        assert_eq!(fs::read(bucket.join(kept)).unwrap().len(), 4);
    }
    assert!(
        cluster
            .sh("bucket lifecycle list /vol/bucket")
            .contains("logs/")
    );
    cluster.sh("bucket lifecycle delete /vol/bucket --id logs");
    assert!(
        !cluster
            .sh("bucket lifecycle list /vol/bucket")
            .contains("logs/")
    );
}

#[test]
fn versions_locks_and_rules_survive_the_kill_of_the_leading_om() {
    let properties = vec![
        ("ozone.lifecycle.day", "100ms"),
        ("ozone.lifecycle.service.interval", "200ms"),
        ("ozone.om.open.mpu.expire.threshold", "1s"),
        ("ozone.om.open.mpu.cleanup.service.interval", "200ms"),
    ];
    let mut cluster = Daemons::with_oms(
        DaemonOptions {
            properties,
            ..Default::default()
        },
        3,
    );
    let gateway = Gateway::start(&cluster, "root");
    let s3 = &gateway.s3;
    let sh = |cluster: &Daemons, line: &str| {
        cluster.succeed(&Vec::from_iter(["sh"].into_iter().chain(line.split(' '))))
    };
    let put = |body: &[u8]| {
        s3.call("PUT", "/vault/key", body)
            .header("x-amz-version-id")
            .unwrap()
            .to_owned()
    };
    let call =
        |method, id: &str| s3.call_with_query(method, ("/vault/key", &[("versionId", id)]), b"");
    let await_expiry = |id: &str| {
        wait_for(TIMEOUT, || match call("HEAD", id).status {
            404 => Ok(()),
            status => Err(format!("version {id}: {status}")),
        })
    };
    let lock = [("x-amz-bucket-object-lock-enabled", "true")];
    let created = s3.call_with_headers(("PUT", "/vault", &[]), &lock, b"");
    assert_eq!(created.status, 200);
    let record = content::bytes(1, 100_000);
    let retained = put(&record);
    sh(
        &cluster,
        "key lock /s3v/vault/key --mode compliance --until 2100-01-01T00:00:00Z",
    );
    let held = put(b"held");
    sh(&cluster, "key lock /s3v/vault/key --legal-hold on");
    let [first, second] = [put(b"first"), put(b"second")];
    sh(
        &cluster,
        "bucket lifecycle set /s3v/vault --id tidy --prefix key --expire-noncurrent 1 --abort-uploads 50000",
    );
    for path in ["/vault/key", "/vault/unruled"] {
        assert_eq!(
            s3.call_with_query("POST", (path, &[("uploads", "")]), b"")
                .status,
            200
        );
    }
    await_expiry(&first);

    let leader = Daemon::OmNode(cluster.om_leader());
    cluster.kill9(leader);
    cluster.om_leader();
    let current = put(b"current");
    await_expiry(&second);
    for locked in [&retained, &held] {
        assert_eq!(call("DELETE", locked).code(), "AccessDenied");
    }
    cluster.spawn(leader);
    sh(
        &cluster,
        &format!("key lock /s3v/vault/key --version-id {held} --legal-hold off"),
    );
    await_expiry(&held);
    assert!(call("GET", &retained).body == record);
    assert_eq!(call("GET", &current).body, b"current");
    // The date of a rule outranks the general threshold.
    let uploads = wait_for(TIMEOUT, || {
        let listing = s3.call_with_query("GET", ("/vault", &[("uploads", "")]), b"");
        let text = String::from_utf8(listing.body).unwrap();
        if text.contains("unruled") {
            Err(text)
        } else {
            Ok(text)
        }
    });
    assert!(uploads.contains("<Key>key</Key>"), "{uploads}");
    cluster.assert_equal_oms();
    cluster.assert_fsck_passes("/");
}
