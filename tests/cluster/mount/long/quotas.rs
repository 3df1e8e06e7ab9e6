//! The long tests of [`crate::quotas`].

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::statvfs::statvfs;
use ozone_tests::cluster::{EVICTION_TIMEOUT, Paused};
use ozone_tests::content::{number, rng};
use ozone_tests::shell::errno;
use ozone_tests::tree::Change;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::quotas::{MIB, TIMEOUT, fill, json, object_store, run};

#[test]
fn the_write_that_exceeds_a_quota_fails_itself_although_most_are_buffered() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let bucket = cluster.bucket("vol", "bucket");
    // The mount still buffers these bytes when the quota is set.
    let mut early = File::create(bucket.join("early")).unwrap();
    early.write_all(&vec![1; MIB as usize]).unwrap();
    cluster.sh("bucket setquota vol/bucket --space-quota 200MB");
    let space = statvfs(&bucket).unwrap();
    assert_eq!(
        [space.blocks(), space.blocks_available()].map(|it| it * space.fragment_size()),
        [200 * MIB, 199 * MIB]
    );

    assert_eq!(fill(&bucket.join("large"), 64 << 10), 199 * MIB);
    let synchronous = cluster.metric_sum("fs_write_through_total");
    assert!(
        synchronous < 199 * 16 / 4,
        "{synchronous} writes were not buffered"
    );
    assert_eq!(
        json(&cluster, "sh bucket info vol/bucket")["usedBytes"],
        200 * MIB
    );
    early
        .write_all_at(b"an overwrite needs no space", 0)
        .unwrap();
    early.sync_all().unwrap();
    fs::remove_file(bucket.join("large")).unwrap();
    assert_eq!(fill(&bucket.join("again"), 1 << 20), 199 * MIB);
    cluster.sh("bucket clrquota vol/bucket --space-quota");
    fs::write(bucket.join("more"), vec![2; MIB as usize]).unwrap();
}

#[test]
fn the_create_that_exceeds_a_quota_fails_itself_in_a_delegated_bucket() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    cluster.sh(&format!(
        "bucket setquota {vol}/bucket --namespace-quota 2000"
    ));
    cluster.await_delegation(&bucket);
    let (before, creates) = (
        fs::read_dir(&bucket).unwrap().count(),
        cluster.om_requests("Create"),
    );
    let created = (0..).take_while(|n| match fs::write(bucket.join(format!("f{n}")), "x") {
        Ok(()) => true,
        refused => {
            assert_eq!(errno(refused), Errno::EDQUOT);
            false
        }
    });
    assert_eq!(before + created.count(), 2000);
    assert!(
        cluster.om_requests("Create") - creates < 1500,
        "creates are not buffered"
    );
    assert_eq!(errno(fs::create_dir(bucket.join("dir"))), Errno::EDQUOT);
    assert_eq!(
        errno(fs::hard_link(bucket.join("f0"), bucket.join("link"))),
        Errno::EDQUOT
    );
    File::open(&bucket).unwrap().sync_all().unwrap();
    assert_eq!(statvfs(&bucket).unwrap().files_free(), 0);
    assert_eq!(
        json(&cluster, &format!("sh bucket info {vol}/bucket"))["usedNamespace"],
        2000
    );
}

#[test]
fn a_write_that_needs_the_reservation_of_a_paused_mount_waits_for_its_eviction() {
    // Longer than a change waits for the reservation of a live mount.
    let silence = Duration::from_secs(20);
    let cluster = Cluster::start(ClusterOptions::single_replica().evicting_after(silence));
    let bucket = cluster.bucket("vol", "bucket");
    // The mounts share only the quota.
    for dir in ["paused", "live"] {
        fs::create_dir(bucket.join(dir)).unwrap();
    }
    File::create(bucket.join("live/file")).unwrap();
    cluster.sh("bucket setquota vol/bucket --space-quota 16MB");
    let other = cluster.mount_again();
    let file = File::create(other.path().join("vol/bucket/paused/file")).unwrap();
    wait_for(TIMEOUT, || {
        file.write_all_at(&[1; 4096], 0).unwrap();
        (cluster.om_requests("ReserveQuota") > 0)
            .then_some(())
            .ok_or("no reservation".to_owned())
    });
    file.sync_all().unwrap();
    let _paused = Paused::new(other.pid());
    let written = fill(&bucket.join("live/file"), 4096 * 45);
    assert_eq!(written, (16 * MIB - 4096) / (4096 * 45) * (4096 * 45));
}

/// Creates files until the quota is full. The error must come from the create, and all files before it must last.
fn fill_names(dir: &Path) -> usize {
    let refused = |n| Some((n, fs::write(dir.join(format!("f{n}")), "x").err()?));
    let (count, error) = (0..).find_map(refused).unwrap();
    assert_eq!(errno(Err::<(), _>(error)), Errno::EDQUOT);
    File::open(dir).unwrap().sync_all().unwrap();
    assert_eq!(fs::read_dir(dir).unwrap().count(), count);
    count
}

#[test]
fn two_mounts_that_buffer_fill_nested_directory_quotas_exactly() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let (bucket, other) = (cluster.bucket("vol", "bucket"), cluster.mount_again());
    let dirs = [
        bucket.join("team/ann"),
        other.path().join("vol/bucket/team/bob"),
    ];
    dirs.iter().try_for_each(fs::create_dir_all).unwrap();
    cluster.sh("key setquota vol/bucket/team --namespace-quota 1004 --space-quota 40MB");
    cluster.sh("key setquota vol/bucket/team/ann --namespace-quota 401 --space-quota 24MB");
    let at_once = |work: fn(&Path) -> u64| {
        std::thread::scope(|threads| {
            let running = dirs.each_ref().map(|dir| threads.spawn(move || work(dir)));
            running.map(|thread| thread.join().unwrap())
        })
    };
    let [ann, bob] = at_once(|dir| fill(&dir.join("large"), 128 << 10));
    assert!(ann <= 24 * MIB && ann + bob == 40 * MIB, "{ann} and {bob}");
    for dir in &dirs {
        fs::remove_file(dir.join("large")).unwrap();
        fs::create_dir(dir.join("many")).unwrap();
        File::open(dir).unwrap().sync_all().unwrap();
    }
    let [ann, bob] = at_once(|dir| fill_names(&dir.join("many")) as u64);
    assert!(ann <= 400 && ann + bob == 1000, "{ann} and {bob}");
    assert!(
        cluster.om_requests("Create") < 1000,
        "no create was buffered"
    );
}

#[test]
fn a_recount_corrects_nothing_after_random_changes_and_a_crash() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let (bucket, mut rng) = (cluster.bucket("vol", "bucket"), rng());
    cluster.sh("bucket setquota vol/bucket --space-quota 1GB --namespace-quota 10000");
    for _ in 0..2 {
        for _ in 0..number("STEPS", 1000) {
            let result = Change::random(&mut rng).apply(&bucket);
            assert!(result.is_ok() || errno(result) != Errno::EDQUOT);
        }
        cluster.kill9();
        cluster.restart();
    }
    assert_eq!(
        run(&cluster, "repair om quota"),
        "/vol/bucket : corrected directories: 0\n"
    );
    let counts = &json(&cluster, "admin namespace summary / --json")["countStats"];
    let entries = ozone_tests::tree::scan(&bucket).len() as u64;
    assert_eq!(
        counts["numDir"].as_u64().unwrap() + counts["numKey"].as_u64().unwrap(),
        entries
    );
}

#[test]
fn in_an_object_store_the_write_or_create_that_exceeds_a_quota_fails_itself() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let store = object_store(&cluster, "");
    // The quota arrives during this upload.
    let mut early = File::create(store.join("early")).unwrap();
    early.write_all(&vec![1; 3 * MIB as usize]).unwrap();
    let too_low = cluster.ozone(&[
        "sh",
        "bucket",
        "setquota",
        &format!("{vol}/store"),
        "--space-quota",
        "2MB",
    ]);
    let error = String::from_utf8_lossy(&too_low.stderr);
    assert!(error.contains("less than used"), "{too_low:?}");
    cluster.sh(&format!(
        "bucket setquota {vol}/store --space-quota 40MB --namespace-quota 2"
    ));
    let too_long = early.write_all(&vec![1; 41 * MIB as usize]);
    assert_eq!(errno(too_long), Errno::EDQUOT);
    early.set_len(0).unwrap();
    early.write_all_at(&vec![1; MIB as usize], 0).unwrap();
    early.sync_all().unwrap();

    let before = cluster.om_requests("Commit");
    assert_eq!(fill(&store.join("large"), 64 << 10), 39 * MIB);
    let commands = cluster.om_requests("Commit") - before;
    assert!(commands < 39 * 16 / 3, "{commands} writes took a command");
    assert_eq!(errno(File::create(store.join("third"))), Errno::EDQUOT);
    assert_eq!(errno(early.write_all_at(b"x", MIB)), Errno::EDQUOT);
    assert_eq!(fill(&store.join("large"), 1 << 20), 39 * MIB);

    cluster.sh(&format!(
        "bucket clrquota {vol}/store --space-quota --namespace-quota"
    ));
    for name in ["a", "b", "c"] {
        fs::write(store.join(name), "free").unwrap();
    }
}

#[test]
fn an_evicted_mount_keeps_only_the_quota_of_its_committed_bytes_and_adds_none() {
    let cluster = Cluster::start(ClusterOptions::single_replica().evicting_after(EVICTION_TIMEOUT));
    let store = object_store(&cluster, "--space-quota 1MB");
    let rival = File::create(cluster.bucket("vol", "files").join("lock")).unwrap();
    rival.sync_all().unwrap();
    let other = cluster.mount_again();
    let held = File::open(other.path().join("vol/files/lock")).unwrap();
    held.lock().unwrap();
    let [closed, mut continued] = ["closed", "continued"].map(|name| {
        let mut file = File::create(other.path().join("vol/store").join(name)).unwrap();
        file.write_all(b"some").unwrap();
        file
    });
    let paused = Paused::new(other.pid());
    rival.lock().unwrap();
    // A write is committed at once if the mount has no reservation yet.
    let drafts = || ["closed", "continued"].map(|it| fs::read(store.join(it)).unwrap_or_default());
    let kept = drafts();
    let room = MIB as usize - kept.concat().len();
    fs::write(store.join("all"), vec![1; room]).unwrap();
    fs::remove_file(store.join("all")).unwrap();
    drop(paused);
    assert_eq!(errno(closed.sync_all()), Errno::EIO);
    let written = continued.write_all(b" too");
    assert_eq!(
        errno(written.and_then(|()| continued.sync_all())),
        Errno::EIO
    );
    assert_eq!(drafts(), kept);
    let keys = cluster.sh("key list vol/store");
    assert!(!keys.contains("name"), "{keys}");
}
