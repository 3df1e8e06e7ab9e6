//! Lifecycle rules in both layouts.

use std::fs;
use std::time::Duration;

use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const TIMEOUT: Duration = Duration::from_secs(120);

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
