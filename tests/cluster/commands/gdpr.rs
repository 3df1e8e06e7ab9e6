//! GDPR buckets: every interface reads what another has written, and no datanode stores it in plain text.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::time::Duration;

use ozone_tests::content::files_containing;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

pub(crate) const MARKER: &str = "personal data";
pub(crate) const MIB: usize = 1 << 20;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns text in which each line has the marker and differs from all others.
pub(crate) fn text(name: &str, length: usize) -> Vec<u8> {
    let mut text = Vec::new();
    while text.len() < length {
        writeln!(text, "{MARKER} of {name} at {}", text.len()).unwrap();
    }
    text.truncate(length);
    text
}

/// Starts a cluster with the buckets `s3v/gdpr` and `s3v/plain`.
pub(crate) fn start(datanodes: u16, layout: &str) -> (Cluster, S3) {
    let cluster = Cluster::start(ClusterOptions {
        datanodes,
        ..ClusterOptions::default()
    });
    cluster.sh("volume create s3v");
    create_buckets(&cluster, layout);
    let s3 = S3::of(&cluster, "root");
    (cluster, s3)
}

/// Creates a GDPR bucket and a plain one in `s3v`, and returns their names.
pub(crate) fn create_buckets(cluster: &Cluster, layout: &str) -> [String; 2] {
    let [gdpr, plain] = ["gdpr", "plain"].map(|name| cluster.unique(name));
    cluster.sh(&format!("bucket create -g -l {layout} s3v/{gdpr}"));
    cluster.sh(&format!("bucket create --enforcegdpr=false s3v/{plain}"));
    [gdpr, plain]
}

pub(crate) fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&cluster.sh(line)).unwrap()
}

/// Whether a file of any datanode contains `wanted`.
pub(crate) fn datanodes_hold(cluster: &Cluster, wanted: &str) -> bool {
    let files = files_containing(cluster.dir(), wanted);
    files.iter().any(|path| path.starts_with("./datanode-"))
}

pub(crate) fn put(cluster: &Cluster, key: &str, content: &[u8]) {
    let file = cluster.scratch().join("file");
    fs::write(&file, content).unwrap();
    cluster.sh(&format!("key put s3v/{key} {}", file.display()));
}

/// Reads `bucket/key` through the shell, S3 and the mount.
pub(crate) fn assert_content(cluster: &Cluster, s3: &S3, key: &str, content: &[u8]) {
    let by_shell = cluster.ozone(&["sh", "key", "cat", &format!("s3v/{key}")]);
    assert!(by_shell.stdout == content, "{key} by the shell");
    assert!(
        s3.call("GET", &format!("/{key}"), b"").body == content,
        "{key} by S3"
    );
    let path = cluster.mountpoint().join("s3v").join(key);
    assert!(fs::read(path).unwrap() == content, "{key} by the mount");
    let from = content.len() / 3 + 1;
    let range = [("range", &*format!("bytes={from}-"))];
    let part = s3.call_with_headers(("GET", &format!("/{key}"), &[]), &range, b"");
    assert!(part.body == content[from..], "a range of {key}");
}

#[test]
fn chunks_that_are_resent_to_a_new_block_stay_readable() {
    let (cluster, s3) = start(1, "fso");
    let content = text("resent", 6 * MIB);
    let mut file = File::create(cluster.mountpoint().join("s3v/gdpr/resent")).unwrap();
    let (first, rest) = content.split_at(MIB + 5);
    file.write_all(first).unwrap();
    file.sync_all().unwrap();
    let info = json(&cluster, "key info s3v/gdpr/resent");
    let container = info["ozoneKeyLocations"][0]["containerID"].to_string();
    cluster.succeed(&["admin", "container", "close", &container]);
    wait_for(TIMEOUT, || {
        let info = cluster.succeed(&["admin", "container", "info", &container]);
        info.contains("CLOSED").then_some(()).ok_or(info)
    });
    file.write_all(rest).unwrap();
    file.sync_all().unwrap();
    assert!(cluster.log().contains("retrying on a new block"));
    assert_content(&cluster, &s3, "gdpr/resent", &content);
    assert!(!datanodes_hold(&cluster, MARKER));
}

#[test]
fn a_snapshot_still_reads_a_deleted_key() {
    let (cluster, _) = start(1, "fso");
    let dir = cluster.mountpoint().join("s3v/gdpr");
    let mut content = text("key", MIB);
    put(&cluster, "gdpr/key", &content);
    let mut file = OpenOptions::new()
        .append(true)
        .open(dir.join("key"))
        .unwrap();
    file.write_all(&text("appended", 100_000)).unwrap();
    drop(file);
    content.extend(text("appended", 100_000));
    cluster.sh("snapshot create s3v/gdpr snap1");
    fs::remove_file(dir.join("key")).unwrap();
    assert!(
        cluster
            .sh_refused("key cat s3v/gdpr/key")
            .contains("KEY_NOT_FOUND")
    );
    assert!(
        cluster
            .sh("key cat s3v/gdpr/.snapshot/snap1/key")
            .as_bytes()
            == content
    );
    assert!(fs::read(dir.join(".snapshot/snap1/key")).unwrap() == content);
    assert!(!datanodes_hold(&cluster, MARKER));
}

#[test]
fn buckets_and_keys_show_the_flag_and_no_secret() {
    let cluster = Cluster::shared();
    let [gdpr, plain] = create_buckets(&cluster, "fso");
    let flag = serde_json::json!({ "gdprEnabled": "true" });
    let none = serde_json::json!({});
    for (bucket, metadata) in [(gdpr, flag), (plain, none)] {
        let listed = json(&cluster, &format!("bucket list s3v --prefix {bucket}"));
        put(&cluster, &format!("{bucket}/key"), &text("key", 100));
        assert_eq!(listed[0]["metadata"], metadata);
        for line in [
            format!("bucket info s3v/{bucket}"),
            format!("key info s3v/{bucket}/key"),
        ] {
            assert_eq!(json(&cluster, &line)["metadata"], metadata, "{line}");
        }
    }
}
