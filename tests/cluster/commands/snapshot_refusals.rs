//! Invalid snapshot requests fail with a clear message and lose no data.

use std::fs;

use nix::errno::Errno;
use ozone_tests::content::write_durably;
use ozone_tests::ozone_fs;
use ozone_tests::s3::S3;
use ozone_tests::shared::Bucket;
use ozone_tests::shell::errno;

#[test]
fn a_duplicate_snapshot_name_is_refused() {
    let bucket = Bucket::new("taken");
    let (cluster, at) = (bucket.cluster(), bucket.address());
    write_durably(&bucket.at("key"), b"then").unwrap();
    cluster.sh(&format!("snapshot create {at} name"));
    fs::write(bucket.at("key"), "now").unwrap();
    let stderr = cluster.sh_refused(&format!("snapshot create {at} name"));
    assert_eq!(
        stderr,
        "FILE_ALREADY_EXISTS Snapshot name already exists: choose another name, or delete it first\n"
    );
    let stderr = ozone_fs::refused(cluster, 1, &["-createSnapshot", &format!("/{at}"), "name"]);
    assert!(stderr.trim_end().ends_with(": File exists"), "{stderr}");
    assert_eq!(
        fs::read(bucket.at(".snapshot/name/key")).unwrap(),
        b"then",
        "the existing snapshot changed"
    );
}

#[test]
fn an_invalid_snapshot_name_is_refused() {
    let bucket = Bucket::new("names");
    let (cluster, at) = (bucket.cluster(), bucket.address());
    let long = "n".repeat(64);
    for name in [
        "no",
        "Upper",
        "under_score",
        "dash-",
        "a..b",
        "10.0.0.1",
        "a/b",
        &long,
    ] {
        let stderr = cluster.sh_refused(&format!("snapshot create {at} {name}"));
        let start = format!("INVALID_SNAPSHOT_ERROR Invalid snapshot name: {name}: snapshot name ");
        assert!(stderr.starts_with(&start), "{stderr}");
    }
    assert_eq!(fs::read_dir(bucket.at(".snapshot")).unwrap().count(), 0);
}

#[test]
fn the_mount_and_the_shells_refuse_writes_to_a_snapshot() {
    let bucket = Bucket::new("written");
    let (cluster, at) = (bucket.cluster(), bucket.address());
    write_durably(&bucket.at("key"), b"then").unwrap();
    cluster.sh(&format!("snapshot create {at} name"));
    for path in [".snapshot/name/key", ".snapshot/name/new", ".snapshot/new"] {
        let written = fs::write(bucket.at(path), "now");
        assert_eq!(errno(written), Errno::EROFS, "{path}");
        let stderr = cluster.sh_refused(&format!("key put {at}/{path} /etc/hostname"));
        assert!(stderr.starts_with("INVALID_KEY_NAME"), "{stderr}");
        let words = ["-put", "-f", "/etc/hostname", &format!("/{at}/{path}")];
        let stderr = ozone_fs::refused(cluster, 1, &words);
        assert!(stderr.starts_with("put: "), "{stderr}");
    }
    let stderr = cluster.sh_refused(&format!("key delete {at}/.snapshot/name/key"));
    assert!(stderr.starts_with("INVALID_KEY_NAME"), "{stderr}");
    let stderr = cluster.sh_refused(&format!("key rename {at} .snapshot/name/key moved"));
    assert!(stderr.starts_with("INVALID_KEY_NAME"), "{stderr}");
    assert_eq!(fs::read(bucket.at(".snapshot/name/key")).unwrap(), b"then");
    assert_eq!(fs::read_dir(bucket.path()).unwrap().count(), 1);
}

#[test]
fn s3_refuses_writes_to_a_snapshot() {
    let bucket = Bucket::new("s3-written");
    let cluster = bucket.cluster();
    let s3 = S3::of(cluster, "frodo");
    let past = cluster.unique("past");
    assert_eq!(s3.call("PUT", &format!("/{past}"), b"").status, 200);
    assert_eq!(s3.call("PUT", &format!("/{past}/key"), b"then").status, 200);
    cluster.sh(&format!("snapshot create s3v/{past} name"));
    for (method, key) in [("PUT", "key"), ("PUT", "new"), ("DELETE", "key")] {
        let response = s3.call(method, &format!("/{past}/.snapshot/name/{key}"), b"now");
        assert_eq!(response.status, 400, "{method} {key}: {}", response.text);
        assert_eq!(response.code(), "InvalidArgument", "{}", response.text);
    }
    let then = s3.call("GET", &format!("/{past}/.snapshot/name/key"), b"");
    assert_eq!((then.status, &*then.body), (200, &b"then"[..]));
}

#[test]
fn a_diff_across_buckets_is_refused() {
    let (one, two) = (Bucket::new("one-side"), Bucket::new("other-side"));
    let cluster = one.cluster();
    cluster.sh(&format!("snapshot create {} here", one.address()));
    cluster.sh(&format!("snapshot create {} there", two.address()));
    for report in ["", " -r", " --cancel"] {
        let line = format!("snapshot diff {} here there{report}", one.address());
        let stderr = cluster.sh_refused(&line);
        let expected = format!(
            "FILE_NOT_FOUND Snapshot '{}/.snapshot/there' is not found.\n",
            one.address()
        );
        assert_eq!(stderr, expected);
    }
}

#[test]
fn deleting_a_bucket_with_snapshots_fails_without_data_loss() {
    let bucket = Bucket::new("kept");
    let (cluster, at) = (bucket.cluster(), bucket.address());
    write_durably(&bucket.at("key"), b"content").unwrap();
    cluster.sh(&format!("snapshot create {at} name"));
    let whole = format!("bucket delete {at} -r -y");
    let volume = format!("volume delete {} -r -y", cluster.volume());
    for line in [&whole, &volume] {
        let stderr = cluster.sh_refused(line);
        assert!(stderr.starts_with("CONTAINS_SNAPSHOT Bucket "), "{stderr}");
    }
    let words = ["-rm", "-r", "-skipTrash", &format!("/{at}")];
    let stderr = ozone_fs::refused(cluster, 1, &words);
    assert!(stderr.contains("has snapshots, such as name"), "{stderr}");
    assert_eq!(fs::read(bucket.at("key")).unwrap(), b"content");
    // The snapshot also prevents deleting the empty bucket.
    fs::remove_file(bucket.at("key")).unwrap();
    let stderr = cluster.sh_refused(&format!("bucket delete {at}"));
    assert!(
        stderr.starts_with("CONTAINS_SNAPSHOT Bucket kept can't"),
        "{stderr}"
    );
    assert_eq!(errno(fs::remove_dir(bucket.path())), Errno::EBUSY);
    let found = fs::read(bucket.at(".snapshot/name/key")).unwrap();
    assert_eq!(found, b"content");
    cluster.sh(&format!("snapshot delete {at} name"));
    cluster.sh(&format!("bucket delete {at}"));
}

#[test]
fn s3_cannot_delete_a_bucket_with_snapshots() {
    let bucket = Bucket::new("s3-kept");
    let cluster = bucket.cluster();
    let s3 = S3::of(cluster, "sam");
    let kept = cluster.unique("kept");
    assert_eq!(s3.call("PUT", &format!("/{kept}"), b"").status, 200);
    cluster.sh(&format!("snapshot create s3v/{kept} name"));
    let response = s3.call("DELETE", &format!("/{kept}"), b"");
    assert_eq!(response.status, 409, "{}", response.text);
    assert_eq!(response.code(), "BucketNotEmpty", "{}", response.text);
    cluster.sh(&format!("snapshot delete s3v/{kept} name"));
    assert_eq!(s3.call("DELETE", &format!("/{kept}"), b"").status, 204);
}
