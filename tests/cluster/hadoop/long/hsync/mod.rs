//! hsync and lease recovery. The jar tells the OM only of the first hsync in a block, so each check follows a later one.

mod faults;
mod others;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use ozone_tests::hadoop::{FileSystem, Stream};
use ozone_tests::java::{Exception, Jvm};
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions, content};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(120);

/// An open file with the bytes that hsync has acknowledged.
struct Journal {
    stream: Stream,
    synced: Vec<u8>,
}

impl Journal {
    /// Creates the file, and syncs it twice.
    fn create(ofs: &FileSystem, path: &str) -> Self {
        let mut journal = Self {
            stream: ofs.create(path, true).unwrap(),
            synced: Vec::new(),
        };
        journal.grow();
        journal.grow();
        journal
    }

    fn try_grow(&mut self, len: usize) -> Result<(), Exception> {
        let record = content::bytes(self.synced.len() as u64, len);
        self.stream.write(&record)?;
        self.stream.hsync()?;
        self.synced.extend(record);
        Ok(())
    }

    /// Returns the new length.
    #[track_caller]
    fn grow(&mut self) -> u64 {
        self.try_grow(1500).unwrap();
        self.synced.len() as u64
    }

    #[track_caller]
    fn assert_is(&self, found: &[u8]) {
        assert_eq!(found.len(), self.synced.len());
        assert!(found == self.synced, "wrong content");
    }
}

/// The bucket `/s3v/logs` through all interfaces.
struct Fixture {
    ofs: FileSystem,
    s3: S3,
    dir: PathBuf,
    cluster: Cluster,
}

impl Fixture {
    fn start(sets: &[&str]) -> Self {
        let jvm = Jvm::start();
        let mut options = ClusterOptions::with_fso_buckets();
        options.sets.extend(sets.iter().map(ToString::to_string));
        let cluster = Cluster::start(options);
        let s3 = S3::of(&cluster, "root");
        assert_eq!(s3.call("PUT", "/logs", b"").status, 200);
        Self {
            ofs: jvm.connect(&cluster.ofs().with_hsync()),
            s3,
            dir: cluster.mountpoint().join("s3v/logs"),
            cluster,
        }
    }

    fn journal(&self, name: &str) -> Journal {
        Journal::create(&self.ofs, &format!("/s3v/logs/{name}"))
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.dir.join(name)).unwrap()
    }

    fn is_closed(&self, name: &str) -> bool {
        self.ofs
            .call("isFileClosed", json!([format!("/s3v/logs/{name}")]))
            == true
    }

    fn run(&self, line: &str) -> String {
        let output = self.cluster.ozone(&line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn open_files(&self) -> String {
        self.run(&format!(
            "admin om lof --service-host {}",
            self.cluster.om_address()
        ))
    }
}

#[test]
fn all_interfaces_see_hsynced_bytes_and_a_recovery_fences_the_writer() {
    let fixture = Fixture::start(&["ozone.om.lease.soft.limit=1h"]);
    every_reader_sees_the_last_hsync(&fixture);
    an_open_descriptor_follows_the_file(&fixture);
    a_recovery_keeps_all_bytes_and_stops_the_writer(&fixture);
    the_default_retention_begins_when_a_file_is_complete(&fixture);
}

fn the_default_retention_begins_when_a_file_is_complete(Fixture { ofs, cluster, .. }: &Fixture) {
    cluster.sh("bucket set-object-lock /s3v/logs --mode compliance --days 1");
    let (synced, copied) = ("/s3v/logs/kept/synced", "/s3v/logs/kept/copied");
    let stream = ofs.create(synced, false).unwrap();
    stream.write(b"re").unwrap();
    stream.hsync().unwrap();
    stream.write(b"cord").unwrap();
    stream.close().unwrap();
    let upload = format!("{copied}._COPYING_");
    ofs.write(&upload, b"record").unwrap();
    assert!(ofs.rename(&upload, copied).unwrap());
    for path in [synced, copied, "/s3v/logs/kept"] {
        assert!(!ofs.delete(path, true).unwrap_or(false), "{path}");
        assert!(
            !ofs.rename(path, "/s3v/logs/moved").unwrap_or(false),
            "{path}"
        );
    }
    for path in [synced, copied] {
        assert!(
            ofs.write(path, b"forged")
                .unwrap_err()
                .trace
                .contains("object lock")
        );
        assert_eq!(ofs.read(path).unwrap(), b"record");
    }
}

fn every_reader_sees_the_last_hsync(fixture: &Fixture) {
    let (Fixture { ofs, s3, dir, .. }, path) = (fixture, "/s3v/logs/wal");
    assert!(!dir.join("wal").exists());
    let mut wal = fixture.journal("wal");
    assert_eq!(wal.grow(), fs::metadata(dir.join("wal")).unwrap().len());
    assert_eq!(wal.grow(), fs::metadata(dir.join("wal")).unwrap().len());
    assert_eq!(wal.grow(), ofs.status(path).unwrap()["len"]);
    assert_eq!(
        wal.grow(),
        ofs.call("listStatus", json!(["/s3v/logs"]))[0]["len"]
    );
    assert_eq!(
        wal.grow().to_string(),
        s3.call("GET", "/logs", b"").element("Size")
    );
    assert_eq!(
        wal.grow().to_string(),
        s3.call("HEAD", "/logs/wal", b"")
            .header("content-length")
            .unwrap()
    );
    let readers: [&dyn Fn() -> Vec<u8>; 6] = [
        &|| fixture.read("wal"),
        &|| ofs.read(path).unwrap(),
        &|| s3.call("GET", "/logs/wal", b"").body,
        &|| {
            s3.call_with_headers(
                ("PUT", "/logs/copy", &[]),
                &[("x-amz-copy-source", "/logs/wal")],
                b"",
            );
            fixture.read("copy")
        },
        &|| {
            fs::copy(dir.join("wal"), dir.join("clone")).unwrap();
            fixture.read("clone")
        },
        &|| {
            ofs.call("createSnapshot", json!(["/s3v/logs", "early"]));
            fixture.read(".snapshot/early/wal")
        },
    ];
    for read in readers {
        wal.grow();
        wal.assert_is(&read());
    }
    let (early, reader) = (wal.synced.clone(), ofs.open(path).unwrap());
    wal.grow();
    assert!(!fixture.is_closed("wal") && fixture.is_closed("copy"));
    wal.stream.write(b"end").unwrap();
    wal.stream.close().unwrap();
    wal.synced.extend(b"end");
    assert!(fixture.is_closed("wal"));
    wal.assert_is(&fixture.read("wal"));
    assert!(reader.read(early.len()).unwrap() == early);
    assert!(ofs.read("/s3v/logs/.snapshot/early/wal").unwrap() == early);
}

fn an_open_descriptor_follows_the_file(fixture: &Fixture) {
    let mut wal = fixture.journal("followed");
    let (mut file, mut seen) = (
        File::open(fixture.dir.join("followed")).unwrap(),
        Vec::new(),
    );
    for _ in 0..4 {
        wal.grow();
        // `take` keeps `read_to_end` from asking for the size.
        (&mut file).take(u64::MAX).read_to_end(&mut seen).unwrap();
        wal.assert_is(&seen);
    }
    wal.stream.close().unwrap();
    let writer = File::options()
        .write(true)
        .open(fixture.dir.join("followed"));
    writer.unwrap().write_all(b"new").unwrap();
    let mut start = [0; 3];
    file.read_exact_at(&mut start, 0).unwrap();
    assert_eq!(&start, b"new");
}

fn a_recovery_keeps_all_bytes_and_stops_the_writer(fixture: &Fixture) {
    let mut wal = fixture.journal("taken");
    let early = fixture
        .ofs
        .throws("recoverLease", json!(["/s3v/logs/taken"]));
    assert!(early.message.contains("soft limit"), "{early:?}");
    wal.grow();
    let printed = fixture.run("admin om lease recover --force --path /s3v/logs/taken");
    assert_eq!(printed, "Lease recovery SUCCEEDED on /s3v/logs/taken\n");
    wal.try_grow(10).unwrap_err();
    assert!(fixture.is_closed("taken"));
    assert_eq!(
        fixture.ofs.call("recoverLease", json!(["/s3v/logs/taken"])),
        true
    );
    wal.assert_is(&fixture.read("taken"));
}
