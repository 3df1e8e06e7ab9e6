//! Files in every form that the other interfaces store.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};

use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, write_durably, write_unsplit};
use ozone_tests::hadoop::FileSystem;
use ozone_tests::java::Jvm;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::json;

use super::{MIB, RETRIES, RawClient, TIMEOUT, assert_content, id_of, write_pieces};

const CHECKSUM_READS: &str = "datanode_checksum_read_bytes_total";

fn start() -> (Cluster, FileSystem) {
    let (jvm, cluster) = (Jvm::start(), Cluster::start(ClusterOptions::default()));
    let ofs = jvm.connect(&cluster.ofs().with(RETRIES, "0"));
    (cluster, ofs)
}

#[test]
fn files_of_a_mount_have_their_content_and_its_checksum() {
    let (cluster, ofs) = start();
    let dir = cluster.bucket("vol", "bucket");
    // A slow mount stores the last write apart. It must then exceed a checksum window.
    let mut plain = bytes(1, MIB + 112_345);
    let file = write_unsplit(&dir.join("plain"), &plain).unwrap();
    assert_content(&ofs, "bucket/plain", &plain);
    assert_eq!(cluster.metric_sum(CHECKSUM_READS), 0);
    let blocks = ofs.call(
        "getFileBlockLocations",
        json!(["/vol/bucket/plain", 0, MIB]),
    );
    assert_eq!(blocks[0]["length"], plain.len());
    assert_eq!(blocks[0]["names"].as_array().unwrap().len(), 3);

    fs::copy(dir.join("plain"), dir.join("clone")).unwrap();
    let original = plain.clone();
    // The first extent is now shorter than a checksum window. The mount has not flushed it.
    file.write_all_at(b"changed", 5).unwrap();
    plain[5..12].copy_from_slice(b"changed");
    assert_content(&ofs, "bucket/plain", &plain);
    assert_content(&ofs, "bucket/clone", &original);

    // So many inline extents are packed at once.
    let packed = write_pieces(&dir.join("packed"), (70, 100, 150), 70);
    let files = [
        (
            "inline",
            write_pieces(&dir.join("inline"), (1, 5000, 5000), 1),
        ),
        (
            "sparse",
            write_pieces(&dir.join("sparse"), (2, 20_000, MIB + 7), 2),
        ),
        (
            "fragmented",
            write_pieces(&dir.join("fragmented"), (300, 1000, 1500), 300),
        ),
        ("packed", packed),
    ];
    let stored = wait_for(TIMEOUT, || {
        BlockLocation::parse_all(&cluster.sh("key info vol/bucket/packed"))
            .pop()
            .ok_or("not packed".to_owned())
    });
    assert_tokens_are_confined(&RawClient::new(&ofs, cluster.om_address()), &stored);
    cluster.sh("snapshot create vol/bucket snap");
    cluster.sh("bucket link vol/bucket vol/link");
    for (name, content) in &files {
        assert_content(&ofs, &format!("bucket/{name}"), content);
        write_durably(&dir.join(name), b"new").unwrap();
        assert_content(&ofs, &format!("link/.snapshot/snap/{name}"), content);
        assert_content(&ofs, &format!("link/{name}"), b"new");
    }

    symlink("plain", dir.join("symlink")).unwrap();
    let refused = ofs.open("/vol/bucket/symlink").unwrap_err();
    assert_eq!(refused.class, "OMException", "{refused:?}");
    fs::create_dir(dir.join("dir")).unwrap();
    for name in ["", "dir", "absent", "plain/below", ".snapshot/snap"] {
        let refused = ofs.open(&format!("/vol/bucket/{name}")).unwrap_err();
        assert_eq!(
            refused.class, "FileNotFoundException",
            "{name}: {refused:?}"
        );
    }
}

fn assert_tokens_are_confined(client: &RawClient, stored: &BlockLocation) {
    let (own, len) = (client.first_block("packed"), 70 * 150);
    assert_eq!(client.read(&own, id_of(&own), len), "SUCCESS");
    assert_eq!(client.read(&own, id_of(&own), len + 1), "MALFORMED_REQUEST");
    for other in [
        id_of(&client.first_block("inline")),
        [stored.container, stored.local],
    ] {
        assert_eq!(
            client.read(&own, other, 1),
            "BLOCK_TOKEN_VERIFICATION_FAILED"
        );
    }
}

#[test]
#[ignore = "part of make conformance"]
fn a_file_with_100_000_extents_has_a_small_token_and_is_never_read_mixed() {
    let (cluster, ofs) = start();
    let path = cluster.bucket("vol", "bucket").join("file");
    let content = write_pieces(&path, (100_000, 50, 130), 10_000);
    assert!(RawClient::new(&ofs, cluster.om_address()).number("tokenBytes", "file") < 1024);
    cluster.sh("snapshot create vol/bucket snap");
    let stream = ofs.open("/vol/bucket/file").unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(b"changed", 0).unwrap();
    file.sync_all().unwrap();
    let refused = format!("{:?}", stream.read(100).unwrap_err());
    assert!(refused.contains("open it again"), "{refused}");
    assert_content(&ofs, "bucket/.snapshot/snap/file", &content);
}

#[test]
#[ignore = "part of make conformance"]
fn the_holes_of_a_huge_file_are_not_read() {
    let (cluster, ofs) = start();
    let file = File::create(cluster.bucket("vol", "bucket").join("file")).unwrap();
    // The data lies in two virtual blocks.
    let (data, at) = (bytes(1, 200_000), (100 << 30) - 70_000);
    file.write_all_at(&data, at).unwrap();
    file.set_len(200 << 30).unwrap();
    let stream = ofs.open("/vol/bucket/file").unwrap();
    assert!(stream.read_at(at - 9, 200_018).unwrap() == [&[0; 9][..], &data[..], &[0; 9]].concat());
    assert_eq!(stream.read_at((200 << 30) - 9, 9).unwrap(), [0; 9]);
    assert!(cluster.metric_sum(CHECKSUM_READS) < 4 * MIB as u64);

    file.set_len(17 << 40).unwrap();
    let blocks = ofs.call(
        "getFileBlockLocations",
        json!(["/vol/bucket/file", 0, 17_u64 << 40]),
    );
    assert_eq!(blocks.as_array().unwrap().len(), 4096);
    let refused = format!("{:?}", ofs.open("/vol/bucket/file").unwrap_err());
    assert!(refused.contains("16 TiB"), "{refused}");
}

#[test]
#[ignore = "part of make conformance"]
fn the_checksum_does_not_depend_on_the_writer() {
    let (cluster, ofs) = start();
    cluster.bucket("vol", "bucket");
    let (s3, content) = (S3::of(&cluster, "root"), bytes(1, 6 * MIB));
    cluster.sh("volume create s3v");
    cluster.sh("bucket link vol/bucket s3v/bucket");
    let started = s3.call_with_query("POST", ("/bucket/parts", &[("uploads", "")]), b"");
    let (id, mut parts) = (("uploadId", started.element("UploadId")), String::new());
    for (number, part) in ["1", "2"].into_iter().zip(content.chunks(5 * MIB + 777)) {
        let stored = s3.call_with_query(
            "PUT",
            ("/bucket/parts", &[("partNumber", number), id]),
            part,
        );
        parts += &format!(
            "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
            stored.header("etag").unwrap()
        );
    }
    let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    s3.call_with_query("POST", ("/bucket/parts", &[id]), body.as_bytes());
    assert_content(&ofs, "bucket/parts", &content);
    ofs.write("/vol/bucket/java", &content).unwrap();
    assert_content(&ofs, "bucket/java", &content);
    assert_eq!(cluster.metric_sum(CHECKSUM_READS), 0);

    let writer = ofs
        .jvm()
        .connect(&cluster.ofs().with_hsync())
        .create("/vol/bucket/synced", true)
        .unwrap();
    writer.write(&content[..100]).unwrap();
    writer.hsync().unwrap();
    let early = ofs.open("/vol/bucket/synced").unwrap();
    writer.write(&content[100..MIB]).unwrap();
    writer.hsync().unwrap();
    assert_content(&ofs, "bucket/synced", &content[..MIB]);
    writer.close().unwrap();
    assert_eq!(early.read(MIB).unwrap(), content[..100]);

    cluster.sh("bucket create --enforcegdpr=true vol/private");
    write_durably(
        &cluster.mountpoint().join("vol/private/file"),
        &content[..MIB],
    )
    .unwrap();
    let refused = format!("{:?}", ofs.open("/vol/private/file").unwrap_err());
    assert!(refused.contains("GDPR"), "{refused}");
}
