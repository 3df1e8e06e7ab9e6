//! The long tests of [`crate::write_back`].

use std::fs;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use ozone_tests::cluster::{EVICTION_MESSAGE, EVICTION_TIMEOUT};
use ozone_tests::content::rounds;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::queued_names::within_requests;
use crate::write_back::{COMMIT_TIMEOUT, check, content, populate, write_files};

/// Threads that create files.
const WRITERS: usize = 4;

#[test]
fn buffered_changes_need_few_calls_and_survive_a_restart() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let ops = ["Create", "Commit", "SetAttr", "Batch", "Lookup", "GetAttr"];
    let old = TimeSpec::new(1_000_000_000, 123);
    let dir = within_requests(&cluster, &bucket, (&ops, 99), |dir| {
        write_files(dir, 500);
        for n in 0..500 {
            let path = dir.join(n.to_string());
            fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
            let follow = UtimensatFlags::FollowSymlink;
            utimensat(nix::fcntl::AT_FDCWD, &path, &old, &old, follow).unwrap();
        }
    });
    std::os::unix::fs::symlink(dir.join("1"), bucket.join("link")).unwrap();
    let seen = fs::metadata(dir.join("7")).unwrap();
    // A clean stop commits everything.
    cluster.stop();
    cluster.restart();
    check(&dir, 500);
    let found = fs::metadata(dir.join("7")).unwrap();
    assert_eq!(found.mode() & 0o7777, 0o640);
    assert_eq!((found.mtime(), found.mtime_nsec()), (1_000_000_000, 123));
    assert_eq!((found.ino(), found.size()), (seen.ino(), seen.size()));
    assert_eq!(
        (found.ctime(), found.ctime_nsec()),
        (seen.ctime(), seen.ctime_nsec())
    );
    assert_eq!(fs::read_to_string(bucket.join("link")).unwrap(), content(1));
}

#[test]
fn replacing_a_file_by_renaming_leaves_the_old_content_or_the_new() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    for round in 0..5 {
        cluster.await_delegation(&bucket);
        // Enough for several batches.
        for n in 0..400 + round * 31 {
            fs::write(bucket.join("new"), content(n)).unwrap();
            fs::rename(bucket.join("new"), bucket.join("config")).unwrap();
            if n == 19 {
                File::open(&bucket).unwrap().sync_all().unwrap();
            }
        }
        cluster.kill9();
        cluster.restart();
        let found = fs::read_to_string(bucket.join("config")).unwrap();
        assert!(
            (19..600).any(|n| found == content(n)),
            "round {round}: {found:?}"
        );
    }
}

/// Creates and fsyncs files until the cluster is killed. Sends each durable path to `done`.
fn create_durably(dir: &Path, writer: usize, done: &mpsc::Sender<PathBuf>) {
    for n in 0.. {
        let path = dir.join(format!("{writer}-{n}"));
        let created = File::create_new(&path).and_then(|mut file| {
            file.write_all(content(n).as_bytes())?;
            file.sync_all()
        });
        if created.is_err() || done.send(path).is_err() {
            return;
        }
    }
}

#[test]
fn fsynced_new_files_survive_kill() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    for round in rounds(3) {
        cluster.await_delegation(&bucket);
        let dir = bucket.join(format!("round-{round}"));
        fs::create_dir(&dir).unwrap();
        let (sender, files) = mpsc::channel();
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (dir, sender) = (dir.clone(), sender.clone());
                std::thread::spawn(move || create_durably(&dir, writer, &sender))
            })
            .collect();
        drop(sender);
        let mut durable: Vec<PathBuf> = files.iter().take(500 + round * 37).collect();
        cluster.kill9();
        writers
            .into_iter()
            .for_each(|writer| writer.join().unwrap());
        durable.extend(files.try_iter());
        cluster.restart();
        for path in &durable {
            let name = path.file_name().unwrap().to_str().unwrap();
            let n = name.split_once('-').unwrap().1.parse().unwrap();
            let found = fs::read_to_string(path);
            assert_eq!(found.unwrap(), content(n), "{}", path.display());
        }
        println!("round {round}: {} files are there", durable.len());
    }
}

#[test]
fn a_hard_link_keeps_writes_after_the_original_name_is_replaced() {
    const ROUNDS: u64 = 200;
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    cluster.await_delegation(&bucket);
    let at = |name: &str, n: u64| bucket.join(format!("{name}{n}"));
    let old = vec![b'o'; 30_000];
    for n in 0..ROUNDS {
        let first = File::create(at("name", n)).unwrap();
        let second = File::options().write(true).open(at("name", n)).unwrap();
        File::create(at("new", n)).unwrap().sync_all().unwrap();
        first.sync_all().unwrap();
        first.write_all_at(&old, 0).unwrap();
        std::thread::scope(|scope| {
            // Race the close against the link and the rename, with a varying delay.
            scope.spawn(move || drop(first));
            std::thread::sleep(Duration::from_micros(n % 20 * 100));
            fs::hard_link(at("name", n), at("link", n)).unwrap();
            fs::rename(at("new", n), at("name", n)).unwrap();
        });
        second.write_all_at(b"late", 0).unwrap();
    }
    let second = cluster.mount_again();
    let there = second.path().join(format!("{vol}/bucket"));
    for n in 0..ROUNDS {
        let found = fs::read(there.join(format!("link{n}"))).unwrap();
        assert!(found.starts_with(b"late") && found[4..] == old[4..], "{n}");
    }
}

#[test]
fn buffered_creates_survive_a_pause_of_the_whole_cluster() {
    let cluster = Cluster::start(ClusterOptions::default().evicting_after(EVICTION_TIMEOUT));
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    populate(&bucket.join("dir"), 200);
    cluster.pause(EVICTION_TIMEOUT + Duration::from_secs(2));
    // The command is a rival, but the pause of the OM does not count as silence.
    let key = cluster.sh("key cat vol/bucket/dir/199");
    assert_eq!(key, content(199));
    check(&bucket.join("dir"), 200);
    assert!(!cluster.log().contains(EVICTION_MESSAGE));
}

#[test]
fn closed_files_are_committed_in_the_background() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    let uncommitted = || cluster.metric("fs_dirty_bytes", &[]);
    // Write files until one is observed buffered. On a stalled machine, a file may be committed before the metric is
    // read.
    let mut files = 0;
    wait_for(COMMIT_TIMEOUT, || {
        fs::write(bucket.join(files.to_string()), content(files)).unwrap();
        files += 1;
        match uncommitted() {
            0 => Err(format!("none of {files} files was seen buffered")),
            _ => Ok(()),
        }
    });
    wait_for(COMMIT_TIMEOUT, || match uncommitted() {
        0 => Ok(()),
        bytes => Err(format!("{bytes} bytes are not committed")),
    });
    cluster.kill9();
    cluster.restart();
    check(&bucket, files);
}
