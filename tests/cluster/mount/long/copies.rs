//! The long tests of [`crate::copies`].

use std::fs::{self};
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::content::{self, bytes, write_durably};
use ozone_tests::s3::S3;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, blocks, erasure};
use rand::prelude::*;

use crate::copies::{MIB, Tool, assert_content};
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
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mount/copy_ranges.py");
    let there = there.to_str().unwrap();
    run(&bucket, "python3", &[script, ".", there, &seed, &steps]);
    assert!(cluster.om_requests("CopyRange") > 0);
}
