//! The long tests of [`crate::queued_uploads`].

use std::fs::{self, File};

use ozone_tests::content::bytes;
use ozone_tests::{Cluster, ClusterOptions, blocks};

use crate::queued_names::within_requests;
use crate::queued_uploads::{FILES, SIZE};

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
