//! The long tests of [`crate::gdpr`].

use std::fs;
use std::fs::File;
use std::os::unix::fs::FileExt;

use ozone_tests::Cluster;
use ozone_tests::content::{rng, write_durably};
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use rand::RngExt;

use crate::gdpr::{
    MARKER, MIB, TIMEOUT, assert_content, create_buckets, datanodes_hold, json, put, start, text,
};

/// The headers and the body of a part.
type Part<'a> = (&'a [(&'a str, &'a str)], &'a [u8]);

fn multipart(s3: &S3, path: &str, parts: &[Part<'_>]) {
    let begun = s3.call_with_query("POST", (path, &[("uploads", "")]), b"");
    let id = ("uploadId", begun.element("UploadId"));
    let mut list = String::new();
    for (number, (headers, body)) in (1..).zip(parts) {
        let query = [("partNumber", &*format!("{number}")), id];
        let stored = s3.call_with_headers(("PUT", path, &query), headers, body);
        let etag = stored
            .header("etag")
            .unwrap_or_else(|| stored.element("ETag"));
        list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
    let done = s3.call_with_query("POST", (path, &[id]), list.as_bytes());
    assert_eq!(done.status, 200);
}

/// Overwrites, extends and truncates the file at random, and returns its content.
fn edit(file: &File) -> Vec<u8> {
    let (mut rng, mut content) = (rng(), text("edited", 3 * MIB));
    file.write_all_at(&content, 0).unwrap();
    for round in 0..30 {
        let length = [100, 5000, 70_000, MIB + 3][rng.random_range(0..4)];
        let offset = match round % 3 {
            0 => content.len(),
            _ => rng.random_range(0..content.len()),
        };
        let data = text(&format!("round {round}"), length);
        file.write_all_at(&data, offset as u64).unwrap();
        content.resize(content.len().max(offset + length), 0);
        content[offset..offset + length].copy_from_slice(&data);
        if round % 10 == 5 {
            content.truncate(content.len() - 12_345);
            file.set_len(content.len() as u64).unwrap();
        }
        if rng.random() {
            file.sync_all().unwrap();
        }
    }
    file.sync_all().unwrap();
    content
}

/// Waits until the OM has moved the inline data of the key to blocks.
pub(super) fn wait_until_packed(cluster: &Cluster, key: &str) {
    wait_for(TIMEOUT, || {
        let info = json(cluster, &format!("key info s3v/{key}"));
        let blocks = info["ozoneKeyLocations"].as_array().unwrap().iter();
        let packed: u64 = blocks.map(|block| block["length"].as_u64().unwrap()).sum();
        (info["dataSize"] == packed)
            .then_some(())
            .ok_or(format!("{packed} bytes of {key} are in blocks"))
    });
}

#[test]
fn data_of_every_interface_survives_a_kill_and_reaches_no_datanode_in_plain_text() {
    let (mut cluster, mut s3) = start(3, "fso");
    let dir = cluster.mountpoint().join("s3v/gdpr");
    let sizes = [
        ("gdpr/s3-small", 500),
        ("gdpr/s3-large", 2 * MIB + 1),
        ("gdpr/multipart", 6 * MIB),
        ("gdpr/shell", 5 * MIB + 7),
        ("gdpr/mount-small", 900),
        ("gdpr/mount-queued", 60_000),
    ];
    let mut keys = sizes.map(|(key, size)| (key, text(key, size))).to_vec();
    // The OM packs this one into the same block as the small GDPR keys.
    assert_eq!(s3.call("PUT", "/plain/small", b"public data").status, 200);
    for (key, content) in &keys[..2] {
        assert_eq!(s3.call("PUT", &format!("/{key}"), content).status, 200);
    }
    let (first, second) = keys[2].1.split_at(5 * MIB + 3);
    multipart(&s3, "/gdpr/multipart", &[(&[], first), (&[], second)]);
    put(&cluster, "gdpr/shell", &keys[3].1);
    write_durably(&dir.join("mount-small"), &keys[4].1).unwrap();
    fs::write(dir.join("mount-queued"), &keys[5].1).unwrap();
    keys.push((
        "gdpr/edited",
        edit(&File::create(dir.join("edited")).unwrap()),
    ));
    for (key, content) in &keys {
        assert_content(&cluster, &s3, key, content);
    }
    for (key, _) in &keys {
        wait_until_packed(&cluster, key);
    }
    wait_until_packed(&cluster, "plain/small");
    cluster.kill9();
    cluster.restart();
    s3.update_endpoint(&cluster);
    for (key, content) in &keys {
        assert_content(&cluster, &s3, key, content);
    }
    assert_content(&cluster, &s3, "plain/small", b"public data");
    assert!(datanodes_hold(&cluster, "public data"));
    assert!(!datanodes_hold(&cluster, MARKER));
    put(&cluster, "plain/shell", &keys[3].1);
    assert!(datanodes_hold(&cluster, MARKER));
}

#[test]
fn a_copy_follows_the_rule_of_its_destination() {
    let cluster = Cluster::shared();
    let [gdpr, plain] = create_buckets(&cluster, "obs");
    let s3 = S3::of(&cluster, "root");
    let (source, gdpr_copy) = (format!("/{plain}/source"), format!("/{gdpr}/copy"));
    let content = text("source", 5 * MIB + 9);
    let colour = [("x-amz-meta-colour", "red")];
    let stored = s3.call_with_headers(("PUT", &source, &[]), &colour, &content);
    let copy = |from: &str, to: &str| {
        let copied = s3.call_with_headers(("PUT", to, &[]), &[("x-amz-copy-source", from)], b"");
        assert_eq!(copied.status, 200, "{from} to {to}");
        assert_content(&cluster, &s3, &to[1..], &content);
        let head = s3.call("HEAD", to, b"");
        assert_eq!(head.header("etag"), stored.header("etag"));
        assert_eq!(head.header("x-amz-meta-colour"), Some("red"));
        assert_eq!(head.header("x-amz-meta-gdprenabled"), None);
        json(&cluster, &format!("key info s3v{to}"))["ozoneKeyLocations"].clone()
    };
    let unencrypted = copy(&source, &format!("/{plain}/shared"));
    let encrypted = copy(&source, &gdpr_copy);
    assert_ne!(encrypted, unencrypted);
    assert_eq!(copy(&gdpr_copy, &format!("/{gdpr}/shared")), encrypted);
    assert_ne!(copy(&gdpr_copy, &format!("/{plain}/back")), encrypted);
    let whole = [("x-amz-copy-source", &*gdpr_copy)];
    let range = [
        ("x-amz-copy-source", &*source),
        ("x-amz-copy-source-range", "bytes=7-99999"),
    ];
    multipart(
        &s3,
        &format!("/{gdpr}/parts"),
        &[(&whole, b""), (&range, b"")],
    );
    let joined = [&content, &content[7..100_000]].concat();
    assert_content(&cluster, &s3, &format!("{gdpr}/parts"), &joined);
}

#[test]
fn long_streams_are_stored_as_ciphertext() {
    let (cluster, _) = start(1, "fso");
    let path = cluster.mountpoint().join("s3v/gdpr/stream");
    let content = text("stream", 48 * MIB);
    write_durably(&path, &content).unwrap();
    put(&cluster, "gdpr/one-block", &content[..2 * MIB]);

    assert!(fs::read(&path).unwrap() == content);
    assert!(fs::read(path.with_file_name("one-block")).unwrap() == content[..2 * MIB]);

    assert!(!datanodes_hold(&cluster, MARKER));
}
