//! The disk cache of a mount, and `ozone warmup`.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::libc;
use nix::sys::signal::Signal;
use ozone_tests::cluster::{SecondMount, binary};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::{find, flip};
use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};
use serde_json::Value;

use crate::open_readers::assert_same;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Paths below `/vol`, with their content.
type Files = Vec<(String, Vec<u8>)>;

fn mount(cluster: &Daemons, cache: &Path, size: &str) -> SecondMount {
    let options = format!("cache_dir={},cache_size={size}", cache.display());
    SecondMount::start(
        cluster.property("ozone.om.address"),
        tempfile::tempdir().unwrap(),
        &options,
    )
}

fn write(cluster: &Daemons, files: &Files) {
    for (name, content) in files {
        write_durably(&cluster.mountpoint().join("vol").join(name), content).unwrap();
    }
}

fn open_direct(mount: &SecondMount, name: &str) -> File {
    File::options()
        .read(true)
        .custom_flags(libc::O_DIRECT)
        .open(mount.path().join("vol").join(name))
        .unwrap()
}

/// Verifies the files past the page cache, and returns the bytes that datanodes have served meanwhile.
fn fetched(cluster: &Daemons, mount: &SecondMount, files: &[(String, Vec<u8>)]) -> u64 {
    let served = || -> u64 {
        let ports = cluster
            .datanode_numbers()
            .map(|n| cluster.http_port(Daemon::Datanode(n)));
        ports.map(metrics::served_bytes).sum()
    };
    let before = served();
    // The listing lets the mount fetch small files in batches.
    fs::read_dir(mount.path().join("vol/bucket"))
        .unwrap()
        .for_each(drop);
    for (name, content) in files {
        let (file, mut read) = (open_direct(mount, name), vec![0; content.len()]);
        // Reads start and end inside pages.
        for (part, at) in read.chunks_mut(700_001).zip((0..).step_by(700_001)) {
            file.read_exact_at(part, at).unwrap();
        }
        assert_same(&read, content);
    }
    served() - before
}

fn warmup(cluster: &Daemons, mount: &Path, path: &str) -> Result<Value, String> {
    let output = cluster.ozone(&["warmup", "--json", mount.join(path).to_str().unwrap()]);
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(serde_json::from_slice(&output.stdout).unwrap())
}

#[track_caller]
fn assert_refused(result: Result<Value, String>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

/// Repeats a warmup that fails for another reason: a busy disk counts as unresponsive for a while.
fn await_refusal(warmup: impl Fn() -> Result<Value, String>, reason: &str) {
    wait_for(TIMEOUT, || {
        let error = warmup().unwrap_err();
        error.contains(reason).then_some(()).ok_or(error)
    });
}

fn segments(cache: &Path) -> Vec<PathBuf> {
    find(cache, &|path| path.parent().unwrap().ends_with("segments"))
}

/// Returns a file of the cache that holds the first bytes of `content`, and their offset.
fn locate(cache: &Path, content: &[u8]) -> Option<(PathBuf, u64)> {
    segments(cache).into_iter().find_map(|path| {
        let data = fs::read(&path).unwrap();
        // A page follows a short header at a multiple of 4 KiB.
        let mut starts = (0..data.len()).step_by(4096).flat_map(|at| at..at + 64);
        let at = starts.find(|at| data[*at..].starts_with(&content[..32]))?;
        Some((path, at as u64))
    })
}

#[test]
fn a_second_pass_after_a_remount_fetches_only_changed_and_damaged_pages() {
    let cluster = Daemons::start(DaemonOptions::default());
    let (bucket, cache) = (cluster.bucket("vol", "bucket"), cluster.dir().join("cache"));
    cluster.succeed(&[
        "sh",
        "bucket",
        "create",
        "--enforcegdpr=true",
        "/vol/secret",
    ]);
    cluster.succeed(&[
        "sh",
        "bucket",
        "create",
        "--layout",
        "OBJECT_STORE",
        "/vol/objects",
    ]);
    let mut files: Files = vec![
        ("bucket/large".into(), bytes(1, 5_000_000)),
        ("secret/file".into(), bytes(2, 900_000)),
        ("objects/key".into(), bytes(3, 900_000)),
    ];
    files.extend((10..30).map(|n| (format!("bucket/small-{n}"), bytes(n, 50_000))));
    write(&cluster, &files);
    assert_refused(warmup(&cluster, &bucket, ""), "mount with -o cache_dir");

    let first = mount(&cluster, &cache, "64M");
    assert!(fetched(&cluster, &first, &files) >= 7_800_000);
    first.signal(Signal::SIGTERM);
    let second = mount(&cluster, &cache, "64M");
    fs::create_dir(bucket.join("void")).unwrap();
    wait_for(TIMEOUT, || {
        warmup(&cluster, second.path(), "vol/bucket/void")
    });
    assert_eq!(fetched(&cluster, &second, &files), 0);
    assert_eq!(
        locate(&cache, &files[1].1),
        None,
        "plaintext of a GDPR bucket"
    );
    assert!(
        segments(&cache)
            .iter()
            .all(|path| fs::metadata(path).unwrap().mode() & 0o077 == 0)
    );

    // Another client overwrites, and appends after a hole. The snapshot keeps the cached pages.
    cluster.succeed(&["sh", "snapshot", "create", "/vol/bucket", "old"]);
    files.push(("bucket/.snapshot/old/large".into(), files[0].1.clone()));
    let large = File::options()
        .write(true)
        .open(bucket.join("large"))
        .unwrap();
    files[0].1.resize(5_150_000, 0);
    for at in [1_000_001, 5_100_000] {
        let change = bytes(at, 50_000);
        large.write_all_at(&change, at).unwrap();
        files[0].1[at as usize..][..50_000].copy_from_slice(&change);
    }
    large.sync_all().unwrap();
    drop(large);
    let changed = fetched(&cluster, &second, &files);
    assert!((100_000..2_000_000).contains(&changed), "{changed}");

    let (segment, at) = locate(&cache, &files[2].1).expect("a cached page");
    flip(&segment, at + 1000);
    assert!(fetched(&cluster, &second, &files) > 0);
    files.push(("bucket/new".into(), bytes(4, 1_000_000)));
    write_durably(&bucket.join("new"), &bytes(4, 1_000_000)).unwrap();
    let report = warmup(&cluster, second.path(), "vol").unwrap();
    assert_eq!(report["files"], 24);
    assert_eq!(report["addedBytes"], 1_000_000);
    assert_ne!(report["cache"]["readErrors"], 0);

    // A further mount works without the cache, and takes it over after a kill.
    let third = mount(&cluster, &cache, "64M");
    assert_refused(warmup(&cluster, third.path(), "vol"), "another mount");
    assert!(fetched(&cluster, &third, &files[1..3]) >= 1_800_000);
    drop(second);
    wait_for(TIMEOUT, || {
        warmup(&cluster, third.path(), "vol/bucket/void")
    });
    assert_eq!(fetched(&cluster, &third, &files), 0);

    // Holes and further names need no room.
    let sparse = File::create(bucket.join("void/sparse")).unwrap();
    sparse.set_len(60 << 20).unwrap();
    fs::hard_link(bucket.join("void/sparse"), bucket.join("void/link")).unwrap();
    sparse.sync_all().unwrap();
    File::open(bucket.join("void")).unwrap().sync_all().unwrap();
    let report = wait_for(TIMEOUT, || {
        warmup(&cluster, third.path(), "vol/bucket/void")
    });
    assert_eq!(report["files"], 1);
}

#[test]
fn eviction_and_a_failed_full_or_frozen_disk_only_cost_speed() {
    let disk = PowerDisk::sized(128 << 20);
    let cluster = Daemons::start(DaemonOptions::single_replica());
    let (bucket, cache) = (cluster.bucket("vol", "bucket"), disk.path().join("cache"));
    // Each file exceeds the write queue, and the three exceed the cache.
    let mut files: Files = vec![("bucket/a".into(), bytes(1, 1_000_003).repeat(26))];
    write(&cluster, &files);
    for name in ["b", "c"] {
        fs::copy(bucket.join("a"), bucket.join(name)).unwrap();
        files.push((format!("bucket/{name}"), files[0].1.clone()));
    }

    let (point, mut limited) = (tempfile::tempdir().unwrap(), Command::new("prlimit"));
    limited.arg("--nofile=256").arg(binary());
    limited
        .args(["mount", cluster.property("ozone.om.address")])
        .arg(point.path());
    limited.arg(format!("-ocache_dir={},cache_size=64M", cache.display()));
    let limited = SecondMount::spawn(limited, point);
    wait_for(TIMEOUT, || match warmup(&cluster, limited.path(), "vol") {
        Err(error) if error.contains("ulimit -n") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    drop(limited);

    // The cache shrinks to the disk, and then to a new size.
    let oversized = mount(&cluster, &cache, "1T");
    wait_for(TIMEOUT, || {
        warmup(&cluster, oversized.path(), "vol/bucket/a")
    });
    drop(oversized);
    let cached = mount(&cluster, &cache, "64M");
    let sizes = segments(&cache)
        .into_iter()
        .map(|path| fs::metadata(path).unwrap().len());
    assert_eq!(sizes.sum::<u64>(), 64 << 20);
    await_refusal(
        || warmup(&cluster, cached.path(), "vol"),
        "a larger cache_size",
    );

    let frozen = Frozen::new(&disk);
    assert!(fetched(&cluster, &cached, &files[..1]) > 0);
    assert_refused(
        warmup(&cluster, cached.path(), "vol/bucket/a"),
        "does not respond",
    );
    drop(frozen);

    disk.take(128 << 20);
    for (name, _) in &files {
        wait_for(TIMEOUT, || {
            warmup(&cluster, &cached.path().join("vol"), name)
        });
    }
    assert_eq!(fetched(&cluster, &cached, &files[1..]), 0);
    let without_room = mount(&cluster, &disk.path().join("other"), "64M");
    assert_refused(
        warmup(&cluster, without_room.path(), "vol"),
        "stores nothing",
    );
    assert!(fetched(&cluster, &without_room, &files[..1]) > 0);

    disk.fail();
    assert!(fetched(&cluster, &cached, &files[2..]) > 0);
    await_refusal(
        || warmup(&cluster, cached.path(), "vol/bucket/a"),
        "a write has failed",
    );
}

#[test]
fn a_data_set_a_quarter_larger_than_the_cache_mostly_hits_even_after_a_remount() {
    let cluster = Daemons::start(DaemonOptions::single_replica());
    cluster.bucket("vol", "bucket");
    let files: Files = vec![("bucket/set".into(), bytes(1, 1_000_003).repeat(84))];
    write(&cluster, &files);
    let (cache, size) = (cluster.dir().join("cache"), files[0].1.len() as u64);
    for is_remount in [false, true] {
        let cached = mount(&cluster, &cache, "64M");
        if !is_remount {
            assert!(fetched(&cluster, &cached, &files) >= size);
        }
        let missed = [(); 2].map(|()| fetched(&cluster, &cached, &files));
        assert!(
            missed.iter().all(|it| *it <= size / 2),
            "{missed:?}, remount: {is_remount}"
        );
    }
}
