//! The long tests of [`crate::queued_uploads`].

use std::fs;
use std::fs::File;
use std::os::unix::fs::FileExt;

use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, blocks};

use crate::queued_names::within_requests;
use crate::queued_uploads::{FILES, SIZE, TIMEOUT};

#[test]
fn uploaded_files_share_batches_and_survive_a_kill() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let dir = within_requests(
        &cluster,
        &bucket,
        (&["Batch", "Commit"], FILES / 2),
        |dir| {
            for n in 0..FILES {
                fs::write(dir.join("new"), bytes(n, SIZE)).unwrap();
                fs::rename(dir.join("new"), dir.join(n.to_string())).unwrap();
            }
            File::open(dir).unwrap().sync_all().unwrap();
        },
    );
    // Any one replica may lag.
    let stored = [1, 2, 3].map(|n| blocks::used(&cluster.dir().join(format!("datanode-{n}/data"))));
    assert!(
        stored.iter().any(|it| *it >= FILES * SIZE as u64),
        "{stored:?} bytes in blocks"
    );
    cluster.kill9();
    cluster.restart();
    for n in 0..FILES {
        assert!(fs::read(dir.join(n.to_string())).unwrap() == bytes(n, SIZE));
    }
}

#[test]
fn files_that_are_closed_together_share_blocks_and_outlive_each_other() {
    const PIECE: usize = 50_000;
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let pieces: Vec<_> = (0..FILES).map(|n| bytes(n, 2 * PIECE)).collect();
    let puts = || {
        cluster.metric(
            "datanode_request_seconds_count",
            &["op=\"PutBlock\"".to_owned()],
        )
    };
    // A stall of the machine splits groups.
    let mut rounds = 0..;
    let dir = wait_for(TIMEOUT, || {
        cluster.await_delegation(&bucket);
        let (dir, before) = (bucket.join(rounds.next().unwrap().to_string()), puts());
        fs::create_dir(&dir).unwrap();
        for (hole, content) in pieces.iter().enumerate() {
            let file = File::create(dir.join(hole.to_string())).unwrap();
            file.write_all_at(&content[..PIECE], 0).unwrap();
            file.write_all_at(&content[PIECE..], (PIECE + hole) as u64)
                .unwrap();
        }
        File::open(&dir).unwrap().sync_all().unwrap();
        let commits = puts() - before;
        (1..=FILES / 2)
            .contains(&commits)
            .then_some(dir)
            .ok_or(format!("{commits} block commits"))
    });
    for n in (0..FILES).filter(|n| n % 3 != 0) {
        fs::remove_file(dir.join(n.to_string())).unwrap();
    }
    File::open(&dir).unwrap().sync_all().unwrap();
    cluster.kill9();
    cluster.restart();
    for (hole, content) in pieces.iter().enumerate().step_by(3) {
        let expected = [&content[..PIECE], &vec![0; hole][..], &content[PIECE..]].concat();
        assert!(
            fs::read(dir.join(hole.to_string())).unwrap() == expected,
            "file {hole}"
        );
    }
}
