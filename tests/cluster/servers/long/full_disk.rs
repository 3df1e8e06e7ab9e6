//! A full disk yields ENOSPC and loses no acknowledged data. Writes resume when space is freed.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::power::PowerDisk;
use ozone_tests::shell::parse_kept;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const MIB: u64 = 1 << 20;
/// Barely large enough for a cluster.
const DISK: u64 = 400 * MIB;
const RESERVE: &str = "hdds.datanode.volume.min.free.space=96MB";
const GRACE: &str = "ozone.om.freed.block.grace=1s";
/// Enough free space to start a cluster, but not to write.
const NEARLY_FULL: u64 = 48 * MIB;
const FILE: usize = 4 << 20;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

fn on_disk(disk: &PowerDisk) -> ClusterOptions {
    ClusterOptions {
        dir: Some(disk.path().join("data")),
        sets: vec![RESERVE.to_owned(), GRACE.to_owned()],
        ..ClusterOptions::single_replica()
    }
}

/// Files that were acknowledged, with their seeds.
#[derive(Default)]
struct Acked(Vec<(PathBuf, u64)>);

impl Acked {
    fn write(&mut self, dir: &Path) -> io::Result<()> {
        let seed = self.0.len() as u64;
        let path = dir.join(format!("file-{seed}"));
        write_durably(&path, &bytes(seed, FILE))?;
        self.0.push((path, seed));
        Ok(())
    }

    /// Writes files until one fails, which must happen within the disk's capacity.
    fn fill(&mut self, dir: &Path) -> io::Error {
        let max_files = DISK / FILE as u64;
        (0..max_files)
            .find_map(|_| self.write(dir).err())
            .expect("the disk fills up")
    }

    fn check(&self) {
        for (path, seed) in &self.0 {
            let found = fs::read(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            assert!(found == bytes(*seed, FILE), "{} differs", path.display());
        }
    }
}

fn assert_put_reports_full_disk(cluster: &Cluster) {
    let local = cluster.scratch().join("local");
    fs::write(&local, bytes(1, FILE)).unwrap();
    let output = cluster.ozone(&[
        "sh",
        "key",
        "put",
        "vol/bucket/put",
        local.to_str().unwrap(),
    ]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(255), "{error}");
    assert!(error.contains("space"), "{error}");
    let output = cluster.ozone(&["sh", "key", "cat", "vol/bucket/put"]);
    assert!(!output.status.success(), "the failed put created a key");
}

#[test]
fn a_full_disk_returns_enospc_until_space_is_freed() {
    let disk = PowerDisk::sized(DISK);
    disk.take(150 * MIB);
    let mut cluster = Cluster::start(on_disk(&disk));
    let bucket = cluster.bucket("vol", "bucket");
    let mut acked = Acked::default();
    let error = acked.fill(&bucket);
    assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    assert!(!acked.0.is_empty(), "no file fitted");
    assert_put_reports_full_disk(&cluster);
    acked.check();
    disk.free();
    wait_for(RECOVERY_TIMEOUT, || {
        acked.write(&bucket).map_err(|e| e.to_string())
    });
    cluster.stop();
    cluster.restart();
    acked.check();
    acked.write(&bucket).unwrap();
    // Stop before the disk is unmounted.
    cluster.stop();
}

#[test]
fn an_externally_filled_disk_stops_writes_without_data_loss() {
    let disk = PowerDisk::sized(DISK);
    let mut cluster = Cluster::start(on_disk(&disk));
    let bucket = cluster.bucket("vol", "bucket");
    let mut acked = Acked::default();
    acked.write(&bucket).unwrap();
    disk.take(DISK);
    // Small files need no datanode, but do need space in the Raft log.
    let small = |n| write_durably(&bucket.join(format!("small-{n}")), &bytes(n, 4 << 10));
    let error = (0..10_000).find_map(|n| small(n).err());
    let error = error.expect("the disk fills up");
    assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    acked.check();
    // Renames and deletes still work, so that space can be freed.
    fs::rename(bucket.join("file-0"), bucket.join("moved")).unwrap();
    fs::remove_file(bucket.join("moved")).unwrap();
    acked.0.clear();
    disk.free();
    wait_for(RECOVERY_TIMEOUT, || {
        acked.write(&bucket).map_err(|e| e.to_string())
    });
    cluster.kill9();
    cluster.restart();
    acked.check();
    cluster.stop();
}

#[test]
fn small_kept_files_give_way_before_the_disk_of_the_om_is_full() {
    let disk = PowerDisk::sized(DISK);
    let mut cluster = Cluster::start(on_disk(&disk));
    let bucket = cluster.bucket("vol", "bucket");
    cluster.sh("bucket update --undelete 1d vol/bucket");
    let kept = || parse_kept(&cluster.sh("bucket info vol/bucket"))[0];
    // Empty files take no space on a datanode.
    for name in ["older", "newer"] {
        write_durably(&bucket.join(name), b"").unwrap();
        fs::remove_file(bucket.join(name)).unwrap();
    }
    wait_for(RECOVERY_TIMEOUT, || {
        (kept() == 2).then_some(()).ok_or("not kept".to_owned())
    });
    disk.fill_until_free(110 * MIB);
    wait_for(RECOVERY_TIMEOUT, || {
        write_durably(&bucket.join("live"), b"").unwrap();
        (kept() < 2).then_some(()).ok_or("all are kept".to_owned())
    });
    cluster.stop();
}

#[test]
fn a_cluster_starts_on_a_nearly_full_disk_and_deletes_free_space() {
    let disk = PowerDisk::sized(DISK);
    let mut cluster = Cluster::start(on_disk(&disk));
    let bucket = cluster.bucket("vol", "bucket");
    let mut acked = Acked::default();
    for _ in 0..40 {
        acked.write(&bucket).unwrap();
    }
    cluster.stop();
    disk.fill_until_free(NEARLY_FULL);
    cluster.restart();
    let summary = cluster.summary().join("\n");
    let first = "Ozone is up for reading and deleting in ";
    assert!(summary.starts_with(first), "{summary}");
    assert!(summary.contains("nearly full"), "{summary}");
    assert!(summary.contains("MiB are freed"), "{summary}");
    acked.check();
    let full = write_durably(&bucket.join("more"), &bytes(1, FILE)).expect_err("a full disk");
    assert_eq!(full.kind(), ErrorKind::StorageFull, "{full}");
    for (path, _) in acked.0.drain(..) {
        fs::remove_file(path).unwrap();
    }
    let mut attempts = 0;
    let written = wait_for(RECOVERY_TIMEOUT, || {
        attempts += 1;
        let file = bucket.join(format!("after-{attempts}"));
        let written = write_durably(&file, &bytes(attempts, FILE));
        written.map(|()| file).map_err(|e| e.to_string())
    });
    assert!(fs::read(written).unwrap() == bytes(attempts, FILE));
    cluster.stop();
}

#[test]
fn a_new_cluster_on_a_full_disk_fails_and_names_the_directory() {
    let disk = PowerDisk::sized(DISK);
    let mut cluster = Cluster::new(on_disk(&disk));
    for left in [0, NEARLY_FULL] {
        disk.fill_until_free(left);
        let refused = cluster.try_start().expect_err("a refusal");
        assert_eq!(refused.code, Some(255), "{}", refused.text);
        let text = refused.text.to_lowercase();
        assert!(text.contains("no space left"), "{}", refused.text);
        assert!(text.contains("free"), "{}", refused.text);
        let dir = cluster.dir().display().to_string();
        assert!(refused.text.contains(&dir), "{}", refused.text);
        disk.free();
    }
    cluster.restart();
    let bucket = cluster.bucket("vol", "bucket");
    write_durably(&bucket.join("f"), b"content").unwrap();
    cluster.stop();
}

#[test]
fn close_reports_a_full_disk_and_files_that_it_has_accepted_are_kept() {
    const SIZE: usize = 500 << 10;
    let disk = PowerDisk::sized(DISK);
    disk.take(150 * MIB);
    let mut cluster = Cluster::start(on_disk(&disk));
    let bucket = cluster.bucket("vol", "bucket");
    Acked::default().fill(&bucket);
    cluster.await_delegation(&bucket);
    let path = |n: u64| bucket.join(format!("closed-{n}"));
    let write = |n| {
        let mut file = fs::File::create(path(n))?;
        io::Write::write_all(&mut file, &bytes(n, SIZE))?;
        Ok::<_, io::Error>(nix::unistd::close(file)?)
    };
    // The queue holds 4 MiB, and the refused write may have left room for as much.
    let refused = (0..40).find_map(|n| Some((n, write(n).err()?)));
    let (accepted, error) = refused.expect("close reports the full disk");
    assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    disk.free();
    cluster.stop();
    cluster.restart();
    for n in 0..accepted {
        assert!(fs::read(path(n)).unwrap() == bytes(n, SIZE), "file {n}");
    }
    cluster.stop();
}
