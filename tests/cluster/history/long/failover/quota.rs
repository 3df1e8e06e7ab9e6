//! Writers on three interfaces fill one quota while leaders are killed. `QUOTA_MIB` and `CLIENTS` set the size.

use std::collections::BTreeMap;
use std::thread;

use ozone_tests::content::number;
use ozone_tests::wait::wait_for;

use super::cluster::{Cluster, Role};
use super::faults::Failure;
use super::ledger::Interface;
use crate::check::model::Run;
use crate::long::TIMEOUT;
use crate::long::remote::Remote;

const BUCKET: &str = "limited";
/// Each writer uses these sizes in turn, each until the quota refuses it.
const SIZES: [usize; 2] = [100_000, 3_000];
const COPIES: usize = 3;

/// Writes files until none fits, and returns those that were acknowledged.
fn fill(via: &mut Interface, writer: usize) -> BTreeMap<String, Run> {
    let mut written = BTreeMap::new();
    for size in SIZES {
        loop {
            let (path, run) = (
                format!("{writer}-{size}-{}", written.len()),
                (written.len() as u8, size),
            );
            match via.extend(
                &path,
                &[run],
                writer.is_multiple_of(2) && matches!(via, Interface::Mount(_)),
            ) {
                Ok(()) => drop(written.insert(path, run)),
                Err(error) if error.to_lowercase().contains("quot") => break,
                Err(error) => panic!("{path}: {error}"),
            }
        }
    }
    written
}

fn used_bytes(cluster: &Cluster) -> usize {
    let info = cluster.succeed(&["sh", "bucket", "info", &format!("s3v/{BUCKET}")]);
    let info: serde_json::Value = serde_json::from_str(&info).unwrap();
    info["usedBytes"].as_u64().unwrap() as usize
}

#[test]
fn a_quota_is_filled_exactly_and_no_acknowledged_byte_is_lost() {
    let (mut cluster, quota) = (Cluster::start(&[BUCKET]), number("QUOTA_MIB", 48) << 20);
    let bucket = format!("/s3v/{BUCKET}");
    cluster.succeed(&[
        "sh",
        "bucket",
        "setquota",
        &bucket,
        "--space-quota",
        &quota.to_string(),
    ]);
    let mounts = [(); 2].map(|()| cluster.mount(&[], None));
    let remote = Remote {
        bucket: BUCKET,
        ..cluster.start_gateway()
    };
    let writers: Vec<_> = (0..number("CLIENTS", 8))
        .map(|writer| {
            let mut via = match writer % 8 {
                0 => Interface::Shell(remote.clone()),
                1..4 => Interface::S3(remote.clone()),
                n => Interface::mount(&mounts[n / 6].root(BUCKET)),
            };
            thread::spawn(move || fill(&mut via, writer))
        })
        .collect();
    for tenths in [2, 5, 8] {
        wait_for(TIMEOUT * 5, || match used_bytes(&cluster) {
            used if used > quota => panic!("{used} bytes exceed the quota"),
            used if used >= quota / 10 * tenths || writers.iter().any(|it| it.is_finished()) => {
                Ok(())
            }
            used => Err(format!("{used} bytes")),
        });
        let leader = cluster.leader(Role::Om);
        Failure::Kill.begin(&mut cluster, leader);
        Failure::Kill.end(&mut cluster, leader);
        cluster.await_health(leader);
    }
    let files: Vec<_> = writers
        .into_iter()
        .flat_map(|it| it.join().unwrap())
        .collect();
    let reader = cluster.mount(&[], None);
    let mut view = Interface::mount(&reader.root(BUCKET));
    for (path, run) in &files {
        assert_eq!(view.read(path), Ok(vec![*run]), "{path}");
    }
    let (used, du) = (
        used_bytes(&cluster),
        cluster.succeed(&["fs", "-du", "-s", &bucket]),
    );
    println!("{} files, {used} of {quota} bytes; du: {du}", files.len());
    assert_eq!(
        used,
        files.iter().map(|(_, run)| run.1 * COPIES).sum::<usize>()
    );
    assert_eq!(du.split_whitespace().nth(1), Some(&*used.to_string()));
    assert!(used <= quota && quota - used < SIZES[1] * COPIES);
    cluster.assert_equal_replicas();
}
