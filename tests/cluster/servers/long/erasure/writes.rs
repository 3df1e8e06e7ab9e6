//! Which writes are striped, and how writers continue without some datanodes.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::blocks::{BlockLocation, used};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::java::Jvm;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use super::BUCKET;

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a cluster whose SCM marks no datanode stale or dead during a test.
fn start() -> Daemons {
    super::start(&[
        ("ozone.scm.stale.node.interval", "5m"),
        ("ozone.scm.dead.node.interval", "10m"),
    ])
}

/// Returns the length of each extent of a key, and the datanodes that have its block.
fn extents(cluster: &Daemons, key: &str) -> Vec<(usize, Vec<usize>)> {
    let info = cluster.succeed(&["sh", "key", "info", &format!("{BUCKET}/{key}")]);
    let extent = |block: &BlockLocation| {
        let has_block = |n: &usize| block.file(&cluster.data_dir(*n)).is_some();
        (
            block.length as usize,
            cluster.datanode_numbers().filter(has_block).collect(),
        )
    };
    BlockLocation::parse_all(&info).iter().map(extent).collect()
}

#[track_caller]
fn assert_content(cluster: &Daemons, key: &str, content: &[u8]) {
    let output = cluster.ozone(&["sh", "key", "cat", &format!("{BUCKET}/{key}")]);
    assert!(
        output.stdout == content,
        "{key} differs: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Puts a key until it has so many MiB on so many datanodes. A slow datanode can change that.
fn put_as(cluster: &Daemons, key: &str, expected: &[(usize, usize)]) {
    let content = bytes(
        1,
        expected.iter().map(|(mib, _)| mib * MIB).sum::<usize>() - 7,
    );
    let source = cluster.dir().join("source");
    fs::write(&source, &content).unwrap();
    wait_for(TIMEOUT, || {
        cluster.succeed(&[
            "sh",
            "key",
            "put",
            &format!("{BUCKET}/{key}"),
            source.to_str().unwrap(),
        ]);
        let found = extents(cluster, key);
        let shape = found
            .iter()
            .map(|(length, on)| (length.div_ceil(MIB), on.len()));
        shape
            .eq(expected.iter().copied())
            .then_some(())
            .ok_or(format!("{key}: {found:?}"))
    });
    assert_content(cluster, key, &content);
}

#[test]
fn a_stream_stays_striped_without_two_datanodes_and_is_staged_without_three() {
    let mut cluster = start();
    put_as(&cluster, "staged tail", &[(3, 5), (1, 3)]);
    put_as(&cluster, "partial stripe", &[(9, 5)]);

    let mut file = File::create(cluster.mountpoint().join(BUCKET).join("stream")).unwrap();
    let mut content = Vec::new();
    // It watches the disks: another client's look at the file would make the mount commit each write on its own.
    let mut append_stripe = |cluster: &Daemons| {
        wait_for(TIMEOUT, || {
            let cells = |n: usize| used(&cluster.data_dir(n)) / MIB as u64;
            let before = Vec::from_iter(cluster.datanode_numbers().map(cells));
            let data = bytes(content.len() as u64, 3 * MIB);
            file.write_all(&data).unwrap();
            file.sync_all().unwrap();
            content.extend(data);
            let has_cell = |n: &usize| cells(*n) == before[n - 1] + 1;
            let on = Vec::from_iter(cluster.datanode_numbers().filter(has_cell));
            if on.len() == 5 {
                Ok(on)
            } else {
                Err(format!("one more cell on {on:?}"))
            }
        })
    };
    let first = append_stripe(&cluster);
    let [killed, paused, third] = [0, 1, 2].map(|n| Daemon::Datanode(first[n]));
    cluster.kill9(killed);
    cluster.signal(paused, Signal::SIGSTOP);
    append_stripe(&cluster);

    cluster.kill9(third);
    let data = bytes(2, 3 * MIB);
    file.write_all(&data).unwrap();
    file.sync_all().unwrap();
    content.extend(data);
    assert_eq!(extents(&cluster, "stream").pop().unwrap().1.len(), 3);

    cluster.signal(paused, Signal::SIGCONT);
    assert_content(&cluster, "stream", &content);
    cluster.start_one(killed);
    cluster.start_one(third);
}

#[test]
fn one_survivor_serves_staged_data_and_writers_move_to_three_others() {
    let jvm = Jvm::start();
    let mut cluster = start();
    let (bucket, record) = (cluster.mountpoint().join(BUCKET), bytes(3, 40_000));
    let hadoop = jvm.connect(&cluster.ofs().with_hsync());
    let stream = hadoop.create(&format!("/{BUCKET}/java"), true).unwrap();
    let mut file = File::create(bucket.join("mount")).unwrap();
    let mut append = |key: &str| {
        if key == "java" {
            stream.write(&record).unwrap();
            stream.hsync().unwrap();
        } else {
            file.write_all(&record).unwrap();
            file.sync_all().unwrap();
        }
    };
    for key in ["java", "mount"] {
        append(key);
        let lost = extents(&cluster, key).pop().unwrap().1.split_off(1);
        assert_eq!(lost.len(), 2);
        for n in &lost {
            cluster.kill9(Daemon::Datanode(*n));
        }
        assert_content(&cluster, key, &record);
        append(key);
        if key == "java" {
            stream.close().unwrap();
        }
        write_durably(&bucket.join("new"), &record).unwrap();
        for key in [key, "new"] {
            let (_, on) = extents(&cluster, key).pop().unwrap();
            assert!(
                on.len() == 3 && !on.iter().any(|n| lost.contains(n)),
                "{key}: {on:?}"
            );
        }
        assert_content(&cluster, key, &record.repeat(2));
        for n in lost {
            cluster.start_one(Daemon::Datanode(n));
        }
    }
}
