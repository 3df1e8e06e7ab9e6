//! Each workload settles at 1.5 times its live bytes (twice in stripes), plus a fixed allowance. `AGED_MIB` scales the workloads.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use ozone_tests::ageing::{EAGER, PAGE, aged_size, overwrite, punch};
use ozone_tests::content::{bytes, number, rng, write_unsplit};
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{DaemonOptions, Daemons};

use super::{MIB, TIMEOUT};

const MAX_ALLOWANCE: usize = 32 * MIB;

struct Fixture {
    cluster: Daemons,
    bucket: PathBuf,
    size: usize,
}

impl Fixture {
    fn start() -> Self {
        Self::with(&[])
    }

    fn with(properties: &[(&'static str, &'static str)]) -> Self {
        let cluster = Daemons::start(DaemonOptions {
            properties: [&EAGER, properties].concat(),
            ..DaemonOptions::default()
        });
        Self {
            bucket: cluster.bucket("vol", "bucket"),
            cluster,
            size: number("AGED_MIB", 8) * MIB,
        }
    }

    /// Waits until the datanodes store little more than `live` bytes, and then reads the files through a new mount.
    fn settles(&self, live: usize, files: &[(impl AsRef<str>, &[u8])]) {
        // The allowance shrinks with the workload, which could otherwise fit into it.
        let limit = aged_size(live) + MAX_ALLOWANCE.min(self.size / 4);
        let stored = self.cluster.await_stored_at_most(limit as u64);
        let [written, rewritten] = self.cluster.garbage_totals(["written", "rewritten"]);
        println!(
            "live {:.1} MiB, stored {:.1} MiB, write amplification {:.2}",
            live as f64 / MIB as f64,
            stored as f64 / MIB as f64,
            1.0 + rewritten as f64 / written as f64
        );
        let mount = self.cluster.mount_again();
        for (name, content) in files {
            let path = mount.path().join("vol/bucket").join(name.as_ref());
            assert!(fs::read(&path).unwrap() == *content, "{path:?} differs");
        }
    }
}

#[test]
fn an_open_file_after_four_passes_of_random_overwrites_takes_its_size() {
    let it = Fixture::start();
    let mut model = bytes(1, it.size);
    let file = write_unsplit(&it.bucket.join("image"), &model).unwrap();
    overwrite(&file, &mut model, 4 * it.size, &mut rng());
    it.settles(it.size, &[("image", &model)]);
}

#[test]
fn a_cold_read_of_an_overwritten_file_takes_at_most_twice_the_requests() {
    let it = Fixture::with(&[("ozone.om.compaction.delay", "30ms")]);
    let cold_read = |content: &[u8]| {
        let count = || it.cluster.datanode_metric("datanode_request_seconds_count");
        let (mount, before) = (it.cluster.mount_again(), count());
        assert!(fs::read(mount.path().join("vol/bucket/image")).unwrap() == content);
        count() - before
    };
    let mut model = bytes(1, it.size);
    let file = write_unsplit(&it.bucket.join("image"), &model).unwrap();
    let fresh = cold_read(&model);
    let becomes_cheap = |model: &[u8]| {
        it.cluster.await_stored_at_most(aged_size(it.size) as u64);
        let aged = wait_for(TIMEOUT, || match cold_read(model) {
            aged if aged <= 2 * fresh => Ok(aged),
            aged => Err(format!("{aged} requests, and {fresh} for the fresh file")),
        });
        println!("requests: fresh {fresh}, aged {aged}");
    };
    overwrite(&file, &mut model, it.size, &mut rng());
    becomes_cheap(&model);

    // Too few writes for the urgent queue.
    for at in (PAGE..it.size).step_by(MIB / 2) {
        model[at..at + PAGE].fill(7);
        file.write_all_at(&[7; PAGE], at as u64).unwrap();
    }
    file.sync_all().unwrap();
    becomes_cheap(&model);
}

#[test]
fn deleting_nine_of_ten_small_files_frees_their_space() {
    let it = Fixture::start();
    let pool = bytes(1, 2 * MIB);
    let content = |n: usize| &pool[n % MIB..][..20_480 + n * 7919 % 40_960];
    let names = 0..number("AGED_FILES", 400);
    for n in names.clone() {
        fs::write(it.bucket.join(n.to_string()), content(n)).unwrap();
    }
    let total: usize = names.clone().map(|n| content(n).len()).sum();
    wait_for(TIMEOUT, || match it.cluster.stored_bytes() {
        stored if stored >= total as u64 => Ok(()),
        stored => Err(format!("{stored} of {total} bytes are packed")),
    });
    for n in names.clone().filter(|n| n % 10 != 0) {
        fs::remove_file(it.bucket.join(n.to_string())).unwrap();
    }
    let kept: Vec<_> = names
        .step_by(10)
        .map(|n| (n.to_string(), content(n)))
        .collect();
    it.settles(kept.iter().map(|(_, it)| it.len()).sum(), &kept);
}

#[test]
fn truncations_and_holes_free_the_space_of_open_files() {
    let it = Fixture::start();
    let mut content = bytes(1, it.size);
    let mut log = File::options()
        .create(true)
        .append(true)
        .open(it.bucket.join("log"))
        .unwrap();
    for _ in 0..12 {
        log.write_all(&content[..it.size / 128 * 100]).unwrap();
        log.sync_all().unwrap();
        log.set_len(0).unwrap();
    }
    let [cut, sparse] =
        ["cut", "sparse"].map(|name| write_unsplit(&it.bucket.join(name), &content).unwrap());
    cut.set_len(PAGE as u64).unwrap();
    punch(&sparse, PAGE, it.size - 2 * PAGE);
    content[PAGE..it.size - PAGE].fill(0);
    it.settles(
        3 * PAGE,
        &[
            ("log", &[]),
            ("cut", &content[..PAGE]),
            ("sparse", &content),
        ],
    );
}

#[test]
fn a_snapshot_and_its_copies_keep_only_the_range_that_they_need() {
    let it = Fixture::start();
    let content = bytes(1, 2 * it.size);
    let kept = &content[..it.size / 2];
    let file = write_unsplit(&it.bucket.join("file"), &content).unwrap();
    file.set_len(kept.len() as u64).unwrap();
    drop(file);
    it.cluster
        .succeed(&["sh", "snapshot", "create", "vol/bucket", "snap"]);
    run(&it.bucket, "cp", &["file", "copy"]);
    it.cluster
        .succeed(&["sh", "key", "cp", "vol/bucket", "file", "key"]);
    fs::remove_file(it.bucket.join("file")).unwrap();
    run(&it.bucket, "cp", &[".snapshot/snap/file", "restored"]);
    run(&it.bucket, "sync", &["copy", "restored"]);
    let names = [".snapshot/snap/file", "copy", "key", "restored"];
    it.settles(kept.len(), &names.map(|name| (name, kept)));
}
