//! Copies share the extents of their source: `cp`, `ozone sh key cp`, `ozone fs -cp` and S3.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::content::{self, bytes, write_durably};
use ozone_tests::s3::S3;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;
use ozone_tests::{
    Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, blocks, erasure, ozone_fs,
};
use rand::prelude::*;

use crate::queued_names::within_requests;

const MIB: usize = 1 << 20;
const SIZE: usize = 2 * MIB;
/// A whole stripe takes the same room however it is packed.
const STRIPE: usize = 3 * MIB;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the MiB that [`STRIPE`] bytes take with the default replication.
fn default_mib() -> u64 {
    if erasure::is_default() { 3 + 2 } else { 3 * 3 }
}

/// Returns the MiB of the blocks on all datanodes.
fn stored_mib(cluster: &Cluster) -> u64 {
    let data = (1..).map(|n| cluster.dir().join(format!("datanode-{n}/data")));
    let data = data.take_while(|data| data.exists());
    data.map(|data| blocks::used(&data)).sum::<u64>() / MIB as u64
}

fn await_stored(cluster: &Cluster, mib: u64) {
    wait_for(TIMEOUT, || match stored_mib(cluster) {
        found if found == mib => Ok(()),
        found => Err(format!("{found} MiB, not {mib}")),
    });
}

#[track_caller]
fn assert_content(path: &Path, content: &[u8]) {
    assert!(fs::read(path).unwrap() == content, "{}", path.display());
}

/// Returns the ETag of the copy.
fn s3_copy(s3: &S3, from: &str, to: &str, query: &[(&str, &str)]) -> String {
    let copied = s3.call_with_headers(("PUT", to, query), &[("x-amz-copy-source", from)], b"");
    assert_eq!(copied.status, 200, "{}", copied.text);
    copied.element("ETag").to_owned()
}

fn s3_copy_as_part(s3: &S3, from: &str, to: &str) {
    let begun = s3.call_with_query("POST", (to, &[("uploads", "")]), b"");
    let upload = ("uploadId", begun.element("UploadId"));
    let etag = s3_copy(s3, from, to, &[("partNumber", "1"), upload]);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let done = s3.call_with_query("POST", (to, &[upload]), parts.as_bytes());
    assert_eq!(done.status, 200, "{}", done.text);
}

/// The ways to copy a file to another bucket.
#[derive(Debug, Clone, Copy)]
enum Tool {
    Cp,
    OzoneFs,
    CopyObject,
    UploadPartCopy,
}

impl Tool {
    const ALL: [Self; 4] = [
        Self::OzoneFs,
        Self::Cp,
        Self::CopyObject,
        Self::UploadPartCopy,
    ];

    /// Copies a key of the volume `s3v`, and returns the path of the copy in the mount.
    fn copy(self, cluster: &Cluster, s3: &S3, from: &str, prefix: &str) -> PathBuf {
        let (volume, to) = (
            cluster.mountpoint().join("s3v"),
            format!("{prefix}-{self:?}"),
        );
        let (source, target) = (format!("/{from}"), format!("/{to}"));
        match self {
            // Some versions of cp read a sparse file themselves.
            Self::Cp => drop(run(
                &volume,
                "cp",
                &["--sparse=never", "--reflink=auto", from, &to],
            )),
            Self::OzoneFs => {
                ozone_fs::ok(
                    cluster,
                    &["-cp", &format!("/s3v{source}"), &format!("/s3v{target}")],
                );
            }
            Self::CopyObject => drop(s3_copy(s3, &source, &target, &[])),
            Self::UploadPartCopy => s3_copy_as_part(s3, &source, &target),
        }
        volume.join(to)
    }
}

/// Puts a key of `size` bytes in each layout, and copies it and its snapshot with all tools.
fn copy_two_keys(cluster: &Cluster, size: usize) {
    let (s3, content) = (S3::of(cluster, "root"), bytes(1, size));
    cluster.sh("volume create s3v");
    cluster.sh("bucket create s3v/tree");
    cluster.sh("bucket create s3v/flat --layout OBJECT_STORE");
    cluster.sh("bucket create s3v/other");
    let mut copies = Vec::new();
    // `ozone fs` does not open object stores.
    for (bucket, tools) in [("tree", &Tool::ALL[..]), ("flat", &Tool::ALL[1..])] {
        let put = s3.call("PUT", &format!("/{bucket}/dir/key"), &content);
        cluster.sh(&format!("snapshot create s3v/{bucket} old"));
        for (name, key) in [("live", "dir/key"), ("old", ".snapshot/old/dir/key")] {
            let (from, prefix) = (format!("{bucket}/{key}"), format!("other/{bucket}-{name}"));
            copies.extend(
                tools
                    .iter()
                    .map(|tool| tool.copy(cluster, &s3, &from, &prefix)),
            );
            cluster.sh(&format!("key cp s3v/{bucket} {key} {name}"));
            copies.push(cluster.mountpoint().join(format!("s3v/{bucket}/{name}")));
            for copy in [format!("/{prefix}-CopyObject"), format!("/{bucket}/{name}")] {
                let head = s3.call("HEAD", &copy, b"");
                assert_eq!(head.header("etag").unwrap(), put.header("etag").unwrap());
            }
            s3.call("DELETE", &format!("/{bucket}/dir/key"), b"");
        }
    }
    for copy in copies {
        assert_content(&copy, &content);
    }
}

#[test]
fn no_interface_stores_a_copy_again() {
    let cluster = Cluster::start(ClusterOptions::default());
    copy_two_keys(&cluster, STRIPE);
    await_stored(&cluster, 2 * default_mib());
}

#[test]
fn copies_of_staged_keys_share_their_stripes_after_the_conversion() {
    let mut options = ClusterOptions {
        datanodes: erasure::DATANODES,
        replication: Some(erasure::SCHEME),
        ..ClusterOptions::default()
    };
    // A copy that arises during the conversion would get its own stripe.
    options.sets.push("ozone.om.conversion.delay=1h".to_owned());
    options
        .sets
        .push("ozone.om.freed.block.grace=1s".to_owned());
    options
        .sets
        .push("ozone.block.deleting.service.interval=500ms".to_owned());
    let cluster = Cluster::start(options);
    copy_two_keys(&cluster, SIZE);
    // So would the snapshot of a source that awaits its purge. The space of a later deletion returns only after that.
    let volume = cluster.mountpoint().join("s3v");
    cluster.sh(&format!(
        "key put s3v/flat/last {}",
        volume.join("tree/live").display()
    ));
    assert_content(&volume.join("flat/last"), &bytes(1, SIZE));
    cluster.sh("key delete s3v/flat/last");
    await_stored(&cluster, 2 * 3 * 2);
    cluster.succeed(&["admin", "compact", "/"]);
    await_stored(&cluster, 2 * (2 + 2));
}

#[test]
fn a_copy_has_the_redundancy_the_secrets_and_the_quota_of_its_bucket() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (s3, content) = (S3::of(&cluster, "root"), bytes(2, STRIPE));
    let volume = cluster.mountpoint().join("s3v");
    cluster.sh("volume create s3v");
    cluster.sh("bucket create s3v/one -t RATIS -r ONE");
    cluster.sh("bucket create s3v/usual");
    cluster.sh("bucket create s3v/secret -t RATIS -r ONE --enforcegdpr=true");
    cluster.sh("bucket create s3v/small -t RATIS -r ONE --space-quota 4MB");
    let source = volume.join("one/key");
    write_durably(&source, &content).unwrap();
    let usual = 3 + 4 * default_mib();
    for (prefix, total) in [("usual/key", usual), ("secret/key", usual + 4 * 3)] {
        for tool in Tool::ALL {
            assert_content(&tool.copy(&cluster, &s3, "one/key", prefix), &content);
        }
        await_stored(&cluster, total);
    }
    fs::copy(&source, volume.join("small/first")).unwrap();
    let second = fs::copy(&source, volume.join("small/second"));
    assert_eq!(errno(second), Errno::EDQUOT);
    let refusal = cluster.sh_refused("key cp s3v/small first third");
    assert!(refusal.contains("QUOTA_EXCEEDED"), "{refusal}");
}

#[test]
fn a_fragmented_file_is_copied_out_of_a_snapshot_by_pages_with_its_holes() {
    let cluster = Cluster::shared();
    let s3 = S3::of(&cluster, "root");
    let (tree, copies) = (cluster.unique("tree"), cluster.om_requests("CopyRange"));
    cluster.sh(&format!("bucket create s3v/{tree}"));
    let volume = cluster.mountpoint().join("s3v");
    let file = File::create(volume.join(format!("{tree}/key"))).unwrap();
    let mut content = bytes(3, 4110 * 256);
    for (n, piece) in (0..).zip(content.chunks_mut(256)) {
        piece[..192].fill(0);
        file.write_all_at(&piece[192..], n * 256 + 192).unwrap();
    }
    file.sync_all().unwrap();
    let allocated = file.metadata().unwrap().blocks();
    cluster.sh(&format!("snapshot create s3v/{tree} old"));
    file.set_len(0).unwrap();
    let (from, prefix) = (format!("{tree}/.snapshot/old/key"), format!("{tree}/copy"));
    for tool in [Tool::Cp, Tool::CopyObject] {
        let copy = tool.copy(&cluster, &s3, &from, &prefix);
        assert_eq!(fs::metadata(&copy).unwrap().blocks(), allocated);
        // The second page begins at 1 MiB.
        let (start, mut tail) = (MIB - 4096, Vec::new());
        let mut file = File::open(copy).unwrap();
        file.seek(SeekFrom::Start(start as u64)).unwrap();
        file.read_to_end(&mut tail).unwrap();
        assert!(tail == content[start..], "{tool:?}");
    }
    assert!(cluster.om_requests("CopyRange") >= copies + 2);
}

#[test]
fn a_copy_outlives_its_snapshot_and_a_kill_of_the_om() {
    let mut daemons = Daemons::start(DaemonOptions {
        properties: vec![
            ("ozone.block.deleting.service.interval", "500ms"),
            ("ozone.om.freed.block.grace", "1s"),
            ("ozone.om.compaction.delay", "1s"),
        ],
        ..DaemonOptions::default()
    });
    let (bucket, content) = (daemons.bucket("vol", "bucket"), bytes(4, 4 * SIZE));
    let data = daemons.data_dir(1);
    let await_used_below = |limit: usize| {
        wait_for(TIMEOUT, || match blocks::used(&data) {
            used if used < limit as u64 => Ok(()),
            used => Err(format!("{used} bytes in blocks")),
        });
    };
    write_durably(&bucket.join("source"), &content).unwrap();
    daemons.succeed(&["sh", "snapshot", "create", "vol/bucket", "old"]);
    fs::remove_file(bucket.join("source")).unwrap();
    let part = daemons.bucket("vol", "other").join("part");
    run(
        &bucket,
        "cp",
        &[".snapshot/old/source", part.to_str().unwrap()],
    );
    assert!(blocks::used(&data) < 5 * SIZE as u64);
    nix::unistd::truncate(&part, SIZE as i64).unwrap();
    daemons.succeed(&["sh", "snapshot", "delete", "vol/bucket", "old"]);
    daemons.kill9(Daemon::Om);
    daemons.start_one(Daemon::Om);
    await_used_below(SIZE + MIB);
    let read = daemons.ozone(&["sh", "key", "cat", "vol/other/part"]);
    assert!(read.stdout == content[..SIZE], "{:?}", read.status);
    fs::remove_file(part).unwrap();
    await_used_below(MIB);
}

#[test]
fn copied_ranges_show_at_once_in_the_caches_of_two_mounts() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (bucket, second) = (cluster.bucket("vol", "bucket"), cluster.mount_again());
    let there = second.path().join("vol/bucket");
    let seed = content::rng().random::<u32>().to_string();
    let steps = content::number("COPY_STEPS", 50).to_string();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mount/copy_ranges.py");
    let there = there.to_str().unwrap();
    run(&bucket, "python3", &[script, ".", there, &seed, &steps]);
    assert!(cluster.om_requests("CopyRange") > 0);
}

#[test]
fn copies_of_small_files_stay_in_the_write_back_queue() {
    const FILES: u64 = 40;
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let (source, content) = (bucket.join("source"), bytes(5, 10_000));
    fs::write(&source, &content).unwrap();
    let ops = ["Batch", "Create", "Commit", "CopyRange"];
    let dir = within_requests(&cluster, &bucket, (&ops, FILES / 2), |dir| {
        for n in 0..FILES {
            fs::copy(&source, dir.join(n.to_string())).unwrap();
        }
    });
    assert_content(&dir.join("0"), &content);
}
