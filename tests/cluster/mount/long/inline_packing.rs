//! Small fsynced writes are stored inline and later packed into blocks. Packing is transparent and crash-safe.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use ozone_tests::blocks::in_blocks;
use ozone_tests::content::{bytes, rng, rounds};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;

/// Bytes of one append.
const RECORD: usize = 300;
const PACKING_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn wait_until_packed(cluster: &Cluster, key: &str, size: u64) {
    wait_for(PACKING_TIMEOUT, || match in_blocks(cluster, key) {
        packed if packed == size => Ok(()),
        packed => Err(format!("{packed} of {size} bytes are in blocks")),
    });
}

/// Appends records with fsync.
fn append(path: &Path, seed: u64, records: usize) -> Vec<u8> {
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    let data = bytes(seed, records * RECORD);
    for record in data.chunks(RECORD) {
        file.write_all(record).unwrap();
        file.sync_data().unwrap();
    }
    data
}

#[test]
fn inline_data_is_packed_into_blocks_and_survives_kills() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let dir = cluster.bucket("vol", "small");
    let log = dir.join("log");
    let mut rng = rng();
    let mut expected = Vec::new();
    for _ in rounds(3) {
        // Packing starts after a few dozen appends and runs concurrently with the rest.
        let records = rng.random_range(70..400);
        expected.extend(append(&log, rng.random(), records));
        cluster.kill9();
        cluster.restart();
        assert!(
            fs::read(&log).unwrap() == expected,
            "the log differs from the written data"
        );
    }
    fs::write(dir.join("one"), bytes(1, 5000)).unwrap();
    File::open(dir.join("one")).unwrap().sync_all().unwrap();
    fs::rename(dir.join("one"), dir.join("moved")).unwrap();
    wait_until_packed(&cluster, "/vol/small/log", expected.len() as u64);
    wait_until_packed(&cluster, "/vol/small/moved", 5000);
    cluster.kill9();
    cluster.restart();
    assert!(
        fs::read(&log).unwrap() == expected,
        "the log differs from the written data"
    );
    assert!(fs::read(dir.join("moved")).unwrap() == bytes(1, 5000));
    cluster.stop();
}
