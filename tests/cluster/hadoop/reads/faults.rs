//! Open streams while data moves, changes or fails. Each server is a process.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use nix::sys::signal::Signal;
use ozone_tests::ageing::{EAGER, overwrite, punch};
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, seeded, write_durably, write_unsplit};
use ozone_tests::corrupt::flip;
use ozone_tests::java::Jvm;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};

use super::{MIB, RETRIES, RawClient, TIMEOUT, assert_content, id_of, write_pieces};

fn stored(cluster: &Daemons, key: &str) -> Vec<BlockLocation> {
    BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", &format!("vol/bucket/{key}")]))
}

fn await_deletion(cluster: &Daemons, blocks: &[BlockLocation]) {
    let exists = |block: &BlockLocation| {
        cluster
            .datanode_numbers()
            .any(|n| block.file(&cluster.data_dir(n)).is_some())
    };
    wait_for(TIMEOUT, || {
        (!blocks.iter().any(exists))
            .then_some(())
            .ok_or("an old block exists".to_owned())
    });
}

/// Returns the datanode that the client tries first.
fn first_datanode(cluster: &Daemons, client: &RawClient, key: &str) -> usize {
    let port = client.number("firstPort", key).to_string();
    cluster
        .datanode_numbers()
        .find(|n| cluster.datanode_property(*n, "hdds.container.ipc.port") == port)
        .unwrap()
}

#[test]
#[ignore = "part of make conformance"]
fn a_stream_keeps_its_content_through_packing_compaction_and_changes() {
    let jvm = Jvm::start();
    let mut cluster = Daemons::start(DaemonOptions {
        properties: [&EAGER[..], &[("ozone.om.compaction.enabled", "false")]].concat(),
        ..DaemonOptions::default()
    });
    let (dir, ofs) = (
        cluster.bucket("vol", "bucket"),
        jvm.connect(&cluster.ofs().with(RETRIES, "0")),
    );
    let open = |name: &str| ofs.open(&format!("/vol/bucket/{name}")).unwrap();

    // Too much inline data for a token.
    let [log, packed] = ["log", "packed"].map(|name| {
        (
            write_pieces(&dir.join(name), (10, 9000, 9000), 1),
            open(name),
        )
    });
    write_durably(&dir.join("log"), &bytes(9, 90_000)).unwrap();
    assert!(log.1.read(MIB).unwrap() == log.0);

    let (mut image, mut trimmed) = (bytes(1, 2 * MIB), bytes(2, 4 * MIB));
    overwrite(
        &write_unsplit(&dir.join("image"), &image).unwrap(),
        &mut image,
        2 * MIB,
        &mut seeded(1),
    );
    punch(
        &write_unsplit(&dir.join("trimmed"), &trimmed).unwrap(),
        MIB + 5,
        MIB,
    );
    trimmed[MIB + 5..][..MIB].fill(0);
    let streams = [(open("image"), &image), (open("trimmed"), &trimmed)];
    for (stream, content) in &streams {
        assert!(stream.read(100).unwrap() == content[..100]);
    }
    let old = stored(&cluster, "image");
    fs::rename(dir.join("image"), dir.join("moved")).unwrap();
    // A mount releases its blocks when it ends.
    cluster.stop(Daemon::Mount);
    cluster.succeed(&["admin", "compact", "/vol"]);
    await_deletion(&cluster, &old[..1]);
    wait_for(TIMEOUT, || {
        stored(&cluster, "packed")
            .pop()
            .ok_or("not packed".to_owned())
    });
    for (stream, content) in &streams {
        assert!(stream.read(4 * MIB).unwrap() == content[100..]);
    }
    assert!(packed.1.read(MIB).unwrap() == packed.0);
    assert_content(&ofs, "bucket/trimmed", &trimmed);

    // This client asks the OM again, and would not notice other content by itself.
    let trusting = jvm.connect(
        &cluster
            .ofs()
            .with(RETRIES, "1")
            .with("ozone.client.verify.checksum", "false"),
    );
    let (stream, old) = (
        trusting.open("/vol/bucket/moved").unwrap(),
        stored(&cluster, "moved"),
    );
    assert!(stream.read(100).unwrap() == image[..100]);
    cluster.start_one(Daemon::Mount);
    File::options()
        .write(true)
        .open(dir.join("moved"))
        .unwrap()
        .write_all_at(&bytes(3, 2 * MIB), 0)
        .unwrap();
    cluster.stop(Daemon::Mount);
    cluster.succeed(&["admin", "compact", "/vol"]);
    await_deletion(&cluster, &old);
    assert!(stream.read(MIB).is_err());
}

#[test]
#[ignore = "part of make conformance"]
fn a_stream_opened_under_hsync_outlasts_growth_and_compaction_but_no_overwrite() {
    let jvm = Jvm::start();
    let cluster = Daemons::start(DaemonOptions {
        properties: [&EAGER[..], &[("ozone.scm.block.size", "256KB")]].concat(),
        ..DaemonOptions::default()
    });
    let (dir, path) = (cluster.bucket("vol", "bucket"), "/vol/bucket/wal");
    let endpoint = cluster.ofs().with_hsync().with(RETRIES, "0");
    // The client must not be the one that notices other content.
    let ofs = jvm.connect(&endpoint.with("ozone.client.verify.checksum", "false"));
    let (writer, content) = (ofs.create(path, false).unwrap(), bytes(1, 3 * MIB));
    let [begun, unread, late] = [0, 1, 2].map(|n| {
        writer.write(&content[n * 200_000..][..200_000]).unwrap();
        writer.hsync().unwrap();
        ofs.open(path).unwrap()
    });
    assert!(begun.read(100).unwrap() == content[..100]);
    let old = stored(&cluster, "wal");
    writer.write(&content[600_000..]).unwrap();
    writer.close().unwrap();
    cluster.succeed(&["admin", "compact", "/vol"]);
    await_deletion(&cluster, &old);
    assert!(begun.read(MIB).unwrap() == content[100..200_000]);
    assert!(unread.read(MIB).unwrap() == content[..400_000]);

    let file = File::options().write(true).open(dir.join("wal")).unwrap();
    file.write_all_at(b"changed", 0).unwrap();
    file.sync_all().unwrap();
    assert!(late.read(MIB).is_err());
}

#[test]
#[ignore = "part of make conformance"]
fn reads_pass_over_corrupt_paused_dead_and_lagging_replicas() {
    let (jvm, mut cluster) = (Jvm::start(), Daemons::start(DaemonOptions::default()));
    let (dir, content) = (cluster.bucket("vol", "bucket"), bytes(1, 5 * MIB));
    let ofs = jvm.connect(&cluster.ofs().with("ozone.client.read.timeout", "5s"));
    let client = RawClient::new(&ofs, cluster.property("ozone.om.address"));
    write_unsplit(&dir.join("file"), &content).unwrap();
    let (first, block) = (
        first_datanode(&cluster, &client, "file"),
        stored(&cluster, "file").remove(0),
    );
    let intact_file = |cluster: &Daemons, n| {
        wait_for(TIMEOUT, || {
            let data = cluster.data_dir(n);
            let is_intact = block.read(&data).is_some_and(|it| content.starts_with(&it));
            block
                .file(&data)
                .filter(|_| is_intact)
                .ok_or(format!("replica {n} is not intact"))
        })
    };
    flip(&intact_file(&cluster, first), 70_000);
    assert_content(&ofs, "bucket/file", &content);
    intact_file(&cluster, first);

    let stream = ofs.open("/vol/bucket/file").unwrap();
    // The next read begins in the client's buffer, and the one after it reaches a new chunk.
    let at = 4 * MIB - 100_000;
    assert!(stream.read(at).unwrap() == content[..at]);
    let opens = || {
        metrics::sum(
            cluster.http_port(Daemon::Om),
            "om_requests_total",
            &["op=\"ReadKey\"".to_owned()],
        )
    };
    let before = opens();
    cluster.signal(Daemon::Datanode(first), Signal::SIGSTOP);
    for part in content[at..].chunks(MIB / 16) {
        assert!(stream.read(part.len()).unwrap() == part);
    }
    assert!(opens() > before, "the stream has kept the paused datanode");
    assert_ne!(first_datanode(&cluster, &client, "file"), first);

    let missed = bytes(2, MIB);
    write_unsplit(&dir.join("missed"), &missed).unwrap();
    cluster.kill9(Daemon::Datanode(first));
    assert_content(&ofs, "bucket/file", &content);
    cluster.start_one(Daemon::Datanode(first));
    assert_content(&ofs, "bucket/missed", &missed);

    let files: Vec<_> = cluster
        .datanode_numbers()
        .map(|n| intact_file(&cluster, n))
        .collect();
    files.iter().for_each(|file| flip(file, 70_000));
    assert!(ofs.read("/vol/bucket/file").is_err());
    cluster.kill9(Daemon::Om);
}

#[test]
#[ignore = "part of make conformance"]
fn a_stream_over_several_datanodes_renews_its_token_only_where_it_skips_nothing() {
    let jvm = Jvm::start();
    let cluster = Daemons::start(DaemonOptions {
        replication: "ONE",
        properties: vec![("hdds.block.token.expiry.time", "10s")],
        ..DaemonOptions::default()
    });
    let (path, mut content) = (cluster.bucket("vol", "bucket").join("file"), Vec::new());
    write_durably(&path, b"").unwrap();
    wait_for(TIMEOUT, || {
        // Each mount writes a block of its own.
        let (mount, part) = (cluster.mount_again(), bytes(content.len() as u64, 300_000));
        let file = File::options()
            .write(true)
            .open(mount.path().join("vol/bucket/file"))
            .unwrap();
        file.write_all_at(&part, content.len() as u64).unwrap();
        file.sync_all().unwrap();
        content.extend(part);
        let blocks = stored(&cluster, "file");
        let has_all = |n| {
            blocks
                .iter()
                .all(|block| block.file(&cluster.data_dir(n)).is_some())
        };
        (!cluster.datanode_numbers().any(has_all))
            .then_some(())
            .ok_or("one datanode has all blocks".to_owned())
    });
    let ofs = jvm.connect(&cluster.ofs());
    let stream = ofs.open("/vol/bucket/file").unwrap();
    assert!(stream.read(100).unwrap() == content[..100]);
    let unread = ofs.open("/vol/bucket/file").unwrap();
    assert!(cluster.datanode_metric("datanode_checksum_read_bytes_total") < 300_000);
    let client = RawClient::new(&ofs, cluster.property("ozone.om.address"));
    let later = client.first_block("file");
    wait_for(TIMEOUT, || match client.read(&later, id_of(&later), 1) {
        code if code == "BLOCK_TOKEN_VERIFICATION_FAILED" => Ok(()),
        code => Err(code),
    });
    for part in content.chunks(100_000) {
        assert!(unread.read(part.len()).unwrap() == part);
    }
    let refused = format!(
        "{:?}",
        stream.read(100_000).map(|data| data.len()).unwrap_err()
    );
    assert!(refused.contains("open it again"), "{refused}");
    assert_content(&ofs, "bucket/file", &content);
}
