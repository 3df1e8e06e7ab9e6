//! Encryption at rest: every interface reads what another has written, and no server stores it in plain text.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;

use nix::errno::Errno;
use ozone_tests::content::{files_containing, write_durably};
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;
use ozone_tests::{Cluster, ClusterOptions};

use super::gdpr::wait_until_packed;
use crate::gdpr::{MARKER, MIB, assert_content, json, put, text};

type Files = Vec<(&'static str, Vec<u8>)>;

fn append(cluster: &Cluster, key: &str, content: &[u8]) {
    let path = cluster.mountpoint().join("s3v").join(key);
    let mut file = OpenOptions::new().append(true).open(path).unwrap();
    file.write_all(content).unwrap();
    file.sync_all().unwrap();
}

fn write_by_all_interfaces(cluster: &Cluster, s3: &S3) -> Files {
    let (root, web, mut files) = (
        cluster.mountpoint().join("s3v"),
        cluster.webhdfs(),
        Files::new(),
    );
    let mut write = |keys: [&'static str; 2], store: &dyn Fn(&str, &[u8])| {
        for (key, size) in keys.into_iter().zip([700, 70_000]) {
            store(key, &text(key, size));
            files.push((key, text(key, size)));
        }
    };
    write(["safe/shell-1", "flat/shell-2"], &|key, data| {
        put(cluster, key, data)
    });
    write(["flat/mount-1", "flat/mount-2"], &|key, data| {
        write_durably(&root.join(key), &data[..100]).unwrap();
        append(cluster, key, &data[100..]);
    });
    write(["safe/queued-1", "safe/queued-2"], &|key, data| {
        cluster.await_delegation(&root.join("safe"));
        fs::write(root.join(key), data).unwrap();
    });
    write(["safe/web-1", "safe/web-2"], &|key, data| {
        web.write(&format!("/s3v/{key}"), data)
    });
    // These files are older than the key of their bucket.
    write(["late/old-1", "late/old-2"], &|key, data| {
        write_durably(&root.join(key), data).unwrap()
    });
    write(["plain/own-1", "plain/own-2"], &|key, data| {
        let (sse, half) = ([("x-amz-server-side-encryption", "AES256")], data.len() / 2);
        assert_eq!(
            s3.call_with_headers(("PUT", &format!("/{key}"), &[]), &sse, &data[..100])
                .status,
            200
        );
        append(cluster, key, &data[100..half]);
        web.append(&format!("/s3v/{key}"), &data[half..]);
    });
    files
}

/// Inline data that crosses a segment of the map, is split by a later write, and is then copied.
fn write_split_inline_data(cluster: &Cluster) -> Files {
    let dir = cluster.mountpoint().join("s3v/safe");
    let (file, mut content) = (
        File::create(dir.join("split")).unwrap(),
        vec![0; 4 * MIB + 500],
    );
    for (offset, length) in [(4 * MIB - 500, 1000), (4 * MIB - 301, 77)] {
        content[offset..][..length].copy_from_slice(&text("split", length));
        file.write_all_at(&text("split", length), offset as u64)
            .unwrap();
        file.sync_all().unwrap();
    }
    cluster.sh("key cp s3v/safe split copy");
    vec![("safe/split", content.clone()), ("safe/copy", content)]
}

/// Sets the key of the bucket `late` while one of its files is open, and has a block with room.
fn write_across_new_key(cluster: &Cluster) -> Files {
    let mut file = File::create(cluster.mountpoint().join("s3v/late/open")).unwrap();
    let parts = [b"public data".repeat(5000), text("open", 70_000)];
    file.write_all(&parts[0]).unwrap();
    file.sync_all().unwrap();
    cluster.sh("bucket set-encryption-key -k team s3v/late");
    file.write_all(&parts[1]).unwrap();
    file.sync_all().unwrap();
    vec![("late/open", parts.concat())]
}

/// A file keeps a key that is not the bucket's, also if its rename and its data share a batch.
fn append_after_rename(cluster: &Cluster, s3: &S3) -> Files {
    let (dir, sse) = (
        cluster.mountpoint().join("s3v/safe"),
        [("x-amz-server-side-encryption", "AES256")],
    );
    assert_eq!(
        s3.call_with_headers(("PUT", "/safe/own", &[]), &sse, b"")
            .status,
        200
    );
    let mut file = OpenOptions::new()
        .append(true)
        .open(dir.join("own"))
        .unwrap();
    cluster.await_delegation(&dir);
    fs::rename(dir.join("own"), dir.join("renamed")).unwrap();
    file.write_all(&text("renamed", 700)).unwrap();
    file.sync_all().unwrap();
    vec![("safe/renamed", text("renamed", 700))]
}

/// Overwrites scattered pages under several secrets, and waits until compaction has merged them.
fn fragment_and_compact(cluster: &Cluster) -> Files {
    let (path, mut content) = (
        cluster.mountpoint().join("s3v/safe/pages"),
        text("pages", 200_000),
    );
    write_durably(&path, &content).unwrap();
    for first in [1001, 6003] {
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        for offset in (first..190_000).step_by(10_000) {
            let page = text(&offset.to_string(), 3000);
            content[offset..][..page.len()].copy_from_slice(&page);
            file.write_all_at(&page, offset as u64).unwrap();
        }
        file.sync_all().unwrap();
    }
    wait_until_packed(cluster, "safe/pages");
    cluster.succeed(&["admin", "compact", "/s3v/safe/pages"]);
    let info = json(cluster, "key info s3v/safe/pages");
    assert!(
        info["ozoneKeyLocations"].as_array().unwrap().len() <= 5,
        "{info}"
    );
    vec![("safe/pages", content)]
}

fn assert_mount_keeps_customer_object(cluster: &Cluster, s3: &S3) {
    let headers = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        (
            "x-amz-server-side-encryption-customer-key",
            "eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHg=",
        ),
        (
            "x-amz-server-side-encryption-customer-key-md5",
            "3I/h1kl+vSP1l12NKhxegQ==",
        ),
    ];
    let stored = s3.call_with_headers(("PUT", "/flat/customer", &[]), &headers, b"old");
    assert_eq!(stored.status, 200);
    let path = cluster.mountpoint().join("s3v/flat/customer");
    assert_eq!(errno(fs::write(path, MARKER)), Errno::ENOKEY);
}

fn assert_mount_follows_removed_default(cluster: &Cluster, s3: &S3) {
    let dir = cluster.mountpoint().join("s3v/late");
    cluster.await_delegation(&dir);
    let removed = s3.call_with_query("DELETE", ("/late", &[("encryption", "")]), b"");
    assert_eq!(removed.status, 204);
    let line = "written without a default";
    write_durably(&dir.join("new"), line.repeat(5000).as_bytes()).unwrap();
    assert!(!files_containing(cluster.dir(), line).is_empty());
}

#[test]
fn no_server_stores_the_plain_text_of_any_interface() {
    let mut cluster = Cluster::start(ClusterOptions {
        recon: true,
        sets: vec!["ozone.s3g.trusted.proxies=127.0.0.1/32".to_owned()],
        ..ClusterOptions::default()
    });
    cluster.sh("volume create s3v");
    let refusal = cluster.sh_refused("bucket create -k team s3v/safe");
    assert!(
        refusal.contains("ozone admin encryption create team"),
        "{refusal}"
    );
    cluster.succeed(&["admin", "encryption", "create", "team"]);
    for bucket in [
        "--bucketkey team s3v/safe",
        "-k team -g -l obs s3v/flat",
        "s3v/late",
        "s3v/plain",
    ] {
        cluster.sh(&format!("bucket create {bucket}"));
    }
    let root = cluster.mountpoint().join("s3v");
    for name in ["late/old-1", "late/old-2"] {
        write_durably(&root.join(name), &b"public data".repeat(5000)).unwrap();
    }
    let mut files = write_across_new_key(&cluster);
    assert_eq!(
        json(&cluster, "bucket info s3v/late")["encryptionKeyName"],
        "team"
    );
    let mut s3 = S3::of(&cluster, "root");
    s3.script_with("encryption.py", &["write"]);
    assert_eq!(
        errno(fs::read(root.join("sse/customer-700"))),
        Errno::ENOKEY
    );
    assert!(
        cluster
            .sh_refused("key cat s3v/sse/customer-70000")
            .contains("SSE-C")
    );
    files.extend(write_by_all_interfaces(&cluster, &s3));
    files.extend(append_after_rename(&cluster, &s3));
    files.extend(fragment_and_compact(&cluster));
    assert_mount_keeps_customer_object(&cluster, &s3);
    assert_mount_follows_removed_default(&cluster, &s3);

    files.extend(write_split_inline_data(&cluster));
    cluster.sh("snapshot create s3v/safe before");
    files.push(("safe/.snapshot/before/web-1", text("safe/web-1", 700)));
    for (key, content) in &files {
        assert_content(&cluster, &s3, key, content);
    }
    for key in ["sse/customer-700", "plain/own-1", "safe/web-1"] {
        wait_until_packed(&cluster, key);
    }
    let info = json(&cluster, "key info s3v/safe/web-2");
    assert_eq!(info["fileEncryptionInfo"]["keyName"], "team");
    cluster.succeed(&["admin", "encryption", "rotate"]);
    assert_eq!(json(&cluster, "key info s3v/safe/web-2"), info);
    cluster.succeed(&["admin", "compact", "/s3v/safe"]);
    cluster.kill9();
    // The second text is the customer's key.
    for secret in [MARKER, "a key that only the customer has"] {
        assert_eq!(files_containing(cluster.dir(), secret), [""; 0]);
    }
    cluster.restart();
    s3.update_endpoint(&cluster);
    s3.script_with("encryption.py", &["read"]);
    let cache = tempfile::tempdir().unwrap();
    let second = cluster.mount_again_with(&format!(
        "cache_dir={},cache_size=64M",
        cache.path().display()
    ));
    for (key, content) in &files {
        assert!(
            fs::read(second.path().join("s3v").join(key)).unwrap() == *content,
            "{key}"
        );
    }
    drop(second);
    assert_eq!(files_containing(cache.path(), MARKER), [""; 0]);
    put(&cluster, "plain/control", MARKER.as_bytes());
    assert!(!files_containing(cluster.dir(), MARKER).is_empty());
}
