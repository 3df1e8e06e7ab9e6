//! A mount that has cached nothing reads many small files with few requests.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::long::inline_packing::wait_until_packed;

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: u64 = 100;
/// Sizes below and above the inline limit.
const TINY: usize = 3000;
const SMALL: usize = 20_000;

fn name(n: u64) -> String {
    format!("{n:03}")
}

fn read(dir: &Path, n: u64, size: usize) {
    assert!(
        fs::read(dir.join(name(n))).unwrap() == bytes(n, size),
        "{n}"
    );
}

fn shuffled() -> impl Iterator<Item = u64> {
    (0..FILES).map(|n| n * 37 % FILES)
}

/// Runs `work` on a new mount until it needs at most `limits` lookups, extent maps and block reads. On a busy machine,
/// a lapsed lease can cause more.
fn within(cluster: &Cluster, bucket: &str, limits: [u64; 3], work: impl Fn(&Path)) {
    let requests = || {
        let reads = cluster.metric(
            "datanode_request_seconds_count",
            &["op=\"ReadBlock\"".to_owned()],
        );
        [
            cluster.om_requests("Lookup"),
            cluster.om_requests("GetExtents"),
            reads,
        ]
    };
    wait_for(TIMEOUT, || {
        let (mount, before) = (cluster.mount_again(), requests());
        work(&mount.path().join("vol").join(bucket));
        let after = requests();
        let used = [0, 1, 2].map(|n| after[n] - before[n]);
        let fits = used
            .iter()
            .zip(limits)
            .all(|(used, limit)| (1..=limit).contains(used));
        fits.then_some(())
            .ok_or(format!("{used:?} requests in {bucket}"))
    });
}

#[test]
fn small_files_are_fetched_in_batches_and_never_stale() {
    let cluster = Cluster::start(ClusterOptions::default());
    let images = cluster.bucket("vol", "images");
    cluster.sh("bucket create vol/plain");
    cluster.sh("bucket create vol/secret --enforcegdpr=true");
    for (bucket, size) in [("plain", TINY), ("secret", TINY), ("images", SMALL)] {
        let dir = images.with_file_name(bucket);
        (0..FILES).for_each(|n| fs::write(dir.join(name(n)), bytes(n, size)).unwrap());
        File::open(dir).unwrap().sync_all().unwrap();
    }
    within(&cluster, "images", [25, 25, 2 * FILES], |dir| {
        shuffled().for_each(|n| read(dir, n, SMALL))
    });

    let second = cluster.mount_again();
    let there = second.path().join("vol/images");
    shuffled().take(30).for_each(|n| read(&there, n, SMALL));
    for n in shuffled().skip(30).take(10) {
        let file = File::options().write(true).open(images.join(name(n)));
        file.unwrap().write_all_at(b"changed", 0).unwrap();
        assert!(
            fs::read(there.join(name(n)))
                .unwrap()
                .starts_with(b"changed")
        );
    }
    drop(second);

    for bucket in ["plain", "secret"] {
        wait_until_packed(
            &cluster,
            &format!("/vol/{bucket}/{}", name(FILES - 1)),
            TINY as u64,
        );
        within(&cluster, bucket, [10, 6, 25], |dir| {
            assert_eq!(fs::read_dir(dir).unwrap().count() as u64, FILES);
            (0..FILES).for_each(|n| read(dir, n, TINY));
        });
    }
}
