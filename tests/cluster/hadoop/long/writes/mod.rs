//! Creating and writing files.

mod faults;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use ozone_tests::blocks::{self, BlockLocation};
use ozone_tests::content::bytes;
use ozone_tests::hadoop::{Endpoint, FileSystem, Stream};
use ozone_tests::java::{Exception, Jvm};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The client of a [`Site`] sends chunks of this size, and commits every second one.
const CHUNK: usize = 64 << 10;
const BLOCK: usize = 16 * CHUNK;

/// A cluster with small blocks, and a client of its bucket `/vol/bucket`.
struct Site {
    ofs: FileSystem,
    cluster: Daemons,
}

fn small_blocks(mut options: DaemonOptions) -> DaemonOptions {
    options.properties.extend([
        ("ozone.scm.block.size", "1MB"),
        ("ozone.om.freed.block.grace", "1s"),
        ("ozone.block.deleting.service.interval", "1s"),
    ]);
    options
}

fn small_chunks(endpoint: Endpoint) -> Endpoint {
    endpoint
        .with("ozone.client.stream.buffer.size", "64KB")
        .with("ozone.client.stream.buffer.flush.size", "128KB")
        .with("ozone.client.stream.buffer.max.size", "256KB")
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Exception>, status: &str) {
    let trace = result.unwrap_err().trace;
    assert!(trace.contains(status), "{trace}");
}

impl Site {
    fn start(options: DaemonOptions) -> Self {
        Self::of(&Jvm::start(), Daemons::start(small_blocks(options)))
    }

    fn of(jvm: &Jvm, cluster: Daemons) -> Self {
        let ofs = jvm.connect(&small_chunks(cluster.ofs()));
        ofs.mkdirs("/vol/bucket").unwrap();
        Self { ofs, cluster }
    }

    fn client_with(&self, key: &str, value: &str) -> FileSystem {
        self.ofs
            .jvm()
            .connect(&small_chunks(self.cluster.ofs()).with(key, value))
    }

    fn run(&self, line: &str) -> String {
        self.cluster.succeed(&line.split(' ').collect::<Vec<_>>())
    }

    fn mounted(&self, path: &str) -> PathBuf {
        self.cluster.mountpoint().join(&path[1..])
    }

    fn begin(&self, path: &str, overwrite: bool, content: &[u8]) -> Stream {
        let stream = self.ofs.create(path, overwrite).unwrap();
        stream.write(content).unwrap();
        stream
    }

    #[track_caller]
    fn assert_content(&self, path: &str, content: &[u8]) {
        assert!(fs::read(self.mounted(path)).unwrap() == content, "{path}");
    }

    fn blocks(&self, path: &str) -> Vec<BlockLocation> {
        BlockLocation::parse_all(&self.run(&format!("sh key info {path}")))
    }

    fn wait_for_copies(&self, path: &str, content: &[u8], copies: usize) {
        let blocks = self.blocks(path);
        let has_all = |n: &usize| {
            let parts: Option<Vec<_>> = blocks
                .iter()
                .map(|it| it.read(&self.cluster.data_dir(*n)))
                .collect();
            parts.is_some_and(|parts| parts.concat() == content)
        };
        wait_for(TIMEOUT, || {
            let found = self.cluster.datanode_numbers().filter(has_all).count();
            (found == copies)
                .then_some(())
                .ok_or(format!("{path} has {found} copies"))
        });
    }

    fn open_files(&self) -> String {
        let om = self.cluster.property("ozone.om.address");
        self.run(&format!("admin om list-open-files --service-host {om}"))
    }
}

#[test]
fn a_close_publishes_a_replicated_file_or_nothing() {
    let site = Site::start(DaemonOptions::default());
    every_checksum_type_reaches_three_datanodes(&site);
    a_small_file_takes_two_commands(&site);
    one_exclusive_create_commits(&site);
    a_file_needs_its_original_directory(&site);
    quotas_stop_a_writer(&site);
    assert!(!site.open_files().contains("refused"));
}

fn every_checksum_type_reaches_three_datanodes(site: &Site) {
    let sizes = [2 * BLOCK + 5, BLOCK, 2 * CHUNK, CHUNK + 1, 1];
    for (kind, len) in ["CRC32", "CRC32C", "SHA256", "MD5", "NONE"]
        .into_iter()
        .zip(sizes)
    {
        let (path, content) = ("/vol/bucket/replaced", bytes(len as u64, len));
        site.client_with("ozone.client.checksum.type", kind)
            .write(path, &content)
            .unwrap();
        site.assert_content(path, &content);
        site.wait_for_copies(path, &content, 3);
    }
    let (path, content) = ("/vol/bucket/single", bytes(1, CHUNK + 1));
    let ofs = site.client_with("ozone.client.bytes.per.checksum", "1MB");
    let stream = ofs.object("create", json!([path, true, 4096, 1, BLOCK]));
    stream.call("write", json!([ozone_tests::java::bytes(&content)]));
    stream.call("close", json!([]));
    site.wait_for_copies(path, &content, 1);
}

fn a_small_file_takes_two_commands(site: &Site) {
    let port = site.cluster.http_port(Daemon::Om);
    let counts = || {
        ["CreateKey", "AllocateBlock", "CommitKey"]
            .map(|op| metrics::sum(port, "om_requests_total", &[format!("op=\"{op}\"")]))
    };
    // On a starved machine, a write can fail and take a second block.
    wait_for(TIMEOUT, || {
        let [creates, allocations, commits] = counts();
        site.ofs
            .write("/vol/bucket/new/parents/small", b"small")
            .unwrap();
        (counts() == [creates + 1, allocations, commits + 1])
            .then_some(())
            .ok_or("a small file takes further commands".to_owned())
    });
}

fn one_exclusive_create_commits(site: &Site) {
    let path = "/vol/bucket/refused-once";
    let [first, second] = [b"1", b"2"].map(|content| site.begin(path, false, content));
    assert!(!site.mounted(path).exists());
    second.close().unwrap();
    assert_refused(first.close(), "FILE_ALREADY_EXISTS");
    assert_refused(site.ofs.create(path, false), "FileAlreadyExistsException");
    assert_refused(
        site.ofs.create(&format!("{path}/below"), true),
        "NOT_A_FILE",
    );
    assert_eq!(site.ofs.read(path).unwrap(), b"2");

    let path = "/vol/bucket/raced-by-the-mount";
    let late = site.begin(path, false, b"jar");
    fs::write(site.mounted(path), "mount").unwrap();
    assert_refused(late.close(), "FILE_ALREADY_EXISTS");
    site.assert_content(path, b"mount");
}

fn a_file_needs_its_original_directory(site: &Site) {
    let (job, path) = ("/vol/bucket/job", "/vol/bucket/job/_temporary/refused");
    let plain = site.ofs.try_object(
        "createNonRecursive",
        json!([path, true, 4096, 3, BLOCK, null]),
    );
    assert_refused(plain, "DIRECTORY_NOT_FOUND");
    let late = site.begin(path, true, b"late");
    assert_refused(site.ofs.create(job, true), "NOT_A_FILE");
    assert!(site.ofs.delete(job, true).unwrap());
    assert_refused(late.close(), "DIRECTORY_NOT_FOUND");
    assert!(!site.mounted(job).exists());

    let late = site.begin(path, true, b"late");
    fs::rename(site.mounted(job), site.mounted("/vol/bucket/done")).unwrap();
    fs::create_dir_all(site.mounted(job).join("_temporary")).unwrap();
    assert_refused(late.close(), "DIRECTORY_NOT_FOUND");
}

fn quotas_stop_a_writer(site: &Site) {
    site.run("sh bucket create --space-quota 1MB --namespace-quota 1 /vol/limited");
    let (path, third) = ("/vol/limited/refused", BLOCK / 3);
    assert_refused(site.ofs.write(path, &bytes(1, third + 1)), "QUOTA_EXCEEDED");
    // Only the close stops a writer that has met a failure.
    let early = wait_for(TIMEOUT, || {
        let endless = site.ofs.create("/vol/limited/endless", true).unwrap();
        endless
            .write(&bytes(1, BLOCK + 1))
            .err()
            .ok_or("the writer got a second block".to_owned())
    });
    assert!(early.trace.contains("QUOTA_EXCEEDED"), "{early:?}");
    for seed in [1, 2] {
        site.ofs.write(path, &bytes(seed, third)).unwrap();
    }
    assert_refused(
        site.ofs.create("/vol/limited/second", true),
        "QUOTA_EXCEEDED",
    );
}

#[test]
#[ignore = "part of make conformance"]
fn the_blocks_of_an_open_file_stay_until_it_expires() {
    let mut site = Site::start(DaemonOptions::single_replica());
    let (path, content) = ("/vol/bucket/slow", bytes(1, 2 * BLOCK));
    let slow = site.begin(path, true, &content);
    site.begin("/vol/bucket/abandoned", true, &content);
    site.cluster.assert_fsck_passes("/");
    slow.close().unwrap();
    assert_eq!(site.ofs.status(path).unwrap()["replication"], 1);
    let used = |site: &Site| blocks::used(&site.cluster.data_dir(1)) as usize / BLOCK;
    assert_eq!(used(&site), 4);
    assert!(site.open_files().contains("abandoned"));

    site.cluster.set("ozone.om.open.key.expire.threshold", "1s");
    site.cluster
        .set("ozone.om.open.key.cleanup.service.interval", "1s");
    site.cluster.kill9(Daemon::Om);
    site.cluster.start_one(Daemon::Om);
    wait_for(TIMEOUT, || {
        (used(&site) == 2)
            .then_some(())
            .ok_or("the blocks remain".to_owned())
    });
    site.assert_content(path, &content);
}

#[test]
#[ignore = "part of make conformance"]
fn a_writer_needs_its_rights_until_the_close_and_no_gdpr_bucket() {
    let mut options = DaemonOptions::single_replica();
    options.properties.push(("ozone.acl.enabled", "true"));
    let site = Site::start(options);
    site.run("sh volume addacl -a user:daemon:rl /vol");
    site.run("sh bucket addacl -a user:daemon:rl /vol/bucket");
    let user = site
        .ofs
        .jvm()
        .as_user("daemon")
        .connect(&small_chunks(site.cluster.ofs()));
    let (path, content) = ("/vol/bucket/dir/own", bytes(1, BLOCK + 1));
    assert_refused(user.create(path, true), "PERMISSION_DENIED");
    site.run("sh bucket addacl -a user:daemon:wc /vol/bucket");
    user.write(path, &content).unwrap();
    assert_eq!(user.status(path).unwrap()["owner"], "daemon");
    site.assert_content(path, &content);
    let late = user.create("/vol/bucket/late", true).unwrap();
    site.run("sh bucket removeacl -a user:daemon:wc /vol/bucket");
    assert_refused(late.close(), "PERMISSION_DENIED");

    site.run("sh bucket create --enforcegdpr=true /vol/personal");
    assert_refused(site.ofs.create("/vol/personal/file", true), "GDPR");
}

#[test]
#[ignore = "part of make conformance"]
fn a_block_takes_a_bounded_number_of_hsyncs() {
    let site = Site::start(DaemonOptions::single_replica());
    let ofs = site.ofs.jvm().connect(&site.cluster.ofs().with_hsync());
    let (path, content) = ("/vol/bucket/log", bytes(1, 4100));
    let log = ofs.create(path, true).unwrap();
    for byte in content.chunks(1) {
        log.write(byte).unwrap();
        log.hsync().unwrap();
    }
    log.close().unwrap();
    assert_eq!(
        site.blocks(path)
            .iter()
            .map(|it| it.length)
            .collect::<Vec<_>>(),
        [4096, 4]
    );
    site.assert_content(path, &content);
}
