//! Quotas as programs and administrators see them.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::statvfs::statvfs;
use ozone_tests::cluster::{EVICTION_TIMEOUT, Paused};
use ozone_tests::content::{number, rng};
use ozone_tests::layout::has_object_stores;
use ozone_tests::metrics::directory_recalls;
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;
use ozone_tests::tree::Change;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

const MIB: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

fn run(cluster: &Cluster, line: &str) -> String {
    let output = cluster.ozone(&line.split(' ').collect::<Vec<_>>());
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{line}: {output:?}"
    );
    String::from_utf8(output.stdout).unwrap()
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, line)).unwrap()
}

/// Writes until the quota is full. The error must come from `write`, and all bytes before it must last.
fn fill(path: &Path, piece: usize) -> u64 {
    let (mut file, mut written) = (File::create(path).unwrap(), 0);
    let error = loop {
        match file.write(&vec![7; piece]) {
            Ok(count) => written += count as u64,
            Err(error) => break error,
        }
    };
    assert_eq!(errno(Err::<(), _>(error)), Errno::EDQUOT);
    file.sync_all().unwrap();
    assert_eq!(fs::metadata(path).unwrap().len(), written);
    written
}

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

#[test]
fn a_new_quota_of_a_user_waits_for_the_closed_files_of_a_paused_mount() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let user = cluster.unique("owner");
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create {vol}/bucket --user {user}"));
    let other = cluster.mount_again();
    let bucket = other.path().join(format!("{vol}/bucket"));
    cluster.await_delegation(&bucket);
    File::open(&bucket).unwrap().sync_all().unwrap();
    let limit = (fs::read_dir(&bucket).unwrap().count() + 10).to_string();
    let names = Vec::from_iter((0..30).map(|n| format!("closed{n}")));
    for name in &names {
        fs::write(bucket.join(name), name).unwrap();
    }
    let port = cluster.om_http();
    let (recalls, paused) = (directory_recalls(port), Paused::new(other.pid()));
    std::thread::scope(|threads| {
        let command = threads.spawn(|| cluster.ozone(&["user", "quota", &user, "--names", &limit]));
        wait_for(TIMEOUT, || {
            (command.is_finished() || directory_recalls(port) > recalls)
                .then_some(())
                .ok_or("the command has neither ended nor recalled".to_owned())
        });
        drop(paused);
        let output = command.join().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{output:?}");
        assert!(error.contains("less than used"), "{output:?}");
    });
    for name in names {
        let path = cluster
            .mountpoint()
            .join(format!("{vol}/bucket"))
            .join(&name);
        assert_eq!(fs::read_to_string(path).unwrap(), name);
    }
}

#[test]
fn a_directory_quota_holds_on_every_interface() {
    let cluster = Cluster::shared_with(ClusterOptions::with_fso_buckets());
    let s3 = S3::of(&cluster, "root");
    let name = cluster.unique("bucket");
    assert_eq!(s3.call("PUT", &format!("/{name}"), b"").status, 200);
    let bucket = cluster.bucket("s3v", &name);
    let home = bucket.join("home/bilbo");
    fs::create_dir_all(home.join("deep")).unwrap();
    fs::write(bucket.join("outside"), "moved in?").unwrap();
    cluster.sh(&format!(
        "key setquota s3v/{name}/home/bilbo --space-quota 3MB"
    ));
    assert_eq!(fill(&home.join("deep/file"), 64 << 10), MIB);
    assert_eq!(statvfs(&home.join("deep")).unwrap().blocks_available(), 0);
    assert!(statvfs(&bucket).unwrap().blocks_available() > 0);
    assert_eq!(
        errno(fs::rename(bucket.join("outside"), home.join("inside"))),
        Errno::EDQUOT
    );
    assert_eq!(
        s3.call("PUT", &format!("/{name}/home/bilbo/key"), b"x")
            .code(),
        "QuotaExceeded"
    );
    let put = format!(
        "key put s3v/{name}/home/bilbo/key {}",
        bucket.join("outside").display()
    );
    assert!(
        cluster
            .sh_refused(&put)
            .starts_with("QUOTA_EXCEEDED The DiskSpace quota of directory:bilbo")
    );
    let quota = json(
        &cluster,
        &format!("admin namespace quota /s3v/{name}/home/bilbo --json"),
    );
    assert_eq!([&quota["allowed"], &quota["used"]], [3 * MIB; 2]);
    let count = run(&cluster, &format!("fs -count -u /s3v/{name}/home/bilbo"));
    assert_eq!(
        count.split_whitespace().take(4).collect::<Vec<_>>(),
        ["none", "inf", "3145728", "0"]
    );
    let du = run(&cluster, &format!("admin namespace du -f -n /s3v/{name}"));
    assert_eq!(
        du,
        format!("  1 MB        /s3v/{name}/home/\n  9 B         /s3v/{name}/outside\n")
    );
    run(
        &cluster,
        &format!("fs -rm -r -skipTrash /s3v/{name}/home/bilbo/deep"),
    );
    cluster.sh(&put);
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
fn unpacking_under_a_directory_quota_is_buffered_and_a_moved_file_pays_its_new_quota() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let (bucket, other) = (cluster.bucket(&vol, "bucket"), cluster.mount_again());
    for (name, limit) in [("wide", "1GB"), ("narrow", "2MB")] {
        fs::create_dir(bucket.join(name)).unwrap();
        cluster.sh(&format!(
            "key setquota {vol}/bucket/{name} --space-quota {limit}"
        ));
    }
    let calls = || {
        let verbs = [
            "Create",
            "Commit",
            "Rename",
            "Batch",
            "Lookup",
            "GetUsage",
            "ReserveQuota",
        ];
        verbs
            .map(|verb| cluster.om_requests(verb))
            .iter()
            .sum::<u64>()
    };
    let mut round = 0;
    // A starved mount loses its lease.
    wait_for(TIMEOUT, || {
        round += 1;
        let before = calls();
        for n in 0..300 {
            let dir = bucket.join(format!("wide/{round}/{}", n / 10));
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("../new"), "content").unwrap();
            fs::rename(dir.join("../new"), dir.join(n.to_string())).unwrap();
        }
        let calls = calls() - before;
        (calls < 30)
            .then_some(())
            .ok_or(format!("{calls} calls for 300 files"))
    });

    fs::create_dir(bucket.join("wide/job")).unwrap();
    let mut file = File::create(bucket.join("wide/job/log")).unwrap();
    let (piece, remote) = (
        vec![1; MIB as usize],
        other.path().join(format!("{vol}/bucket")),
    );
    file.write_all(&piece).unwrap();
    fs::rename(remote.join("wide/job"), remote.join("narrow/job")).unwrap();
    // The mount gets a new credit in the file's old scope.
    cluster.await_delegation(&bucket.join("wide"));
    file.write_all(&piece).unwrap();
    assert_eq!(errno(file.write_all(b"x")), Errno::EDQUOT);
    file.sync_all().unwrap();
}

#[test]
fn a_volume_quota_bounds_the_quotas_and_the_number_of_its_buckets() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    cluster.sh(&format!(
        "volume create {vol} --space-quota 10GB --namespace-quota 2"
    ));
    cluster.sh(&format!("bucket create {vol}/six --space-quota 6GB"));
    cluster.sh(&format!("bucket link {vol}/six {vol}/link"));
    for (line, expected) in [
        (
            format!("bucket create {vol}/third --space-quota 1GB"),
            &*format!("QUOTA_EXCEEDED The namespace quota of Volume:{vol}"),
        ),
        (
            format!("volume setquota {vol} --namespace-quota 1"),
            "QUOTA_ERROR Cannot update volume quota",
        ),
        (
            format!("volume setquota {vol} --space-quota 5GB"),
            "QUOTA_EXCEEDED Total buckets quota",
        ),
        (
            format!("bucket setquota {vol}/six --space-quota 11GB"),
            "QUOTA_EXCEEDED Total buckets quota",
        ),
        (
            format!("bucket clrquota {vol}/six --space-quota"),
            "QUOTA_ERROR Can not clear bucket spaceQuota",
        ),
        (
            format!("bucket setquota {vol}/link --space-quota 1GB"),
            "NOT_SUPPORTED_OPERATION",
        ),
        (
            format!("volume setquota {vol}"),
            "At least one of the quota set flag is required.",
        ),
        (
            format!("volume setquota {vol} --space-quota -1"),
            "Invalid value for space quota: -1",
        ),
    ] {
        let error = cluster.sh_refused(&line);
        assert!(error.starts_with(expected), "{line}: {error}");
    }
    cluster.sh(&format!("volume clrquota {vol} --namespace-quota"));
    assert_eq!(
        errno(fs::create_dir(
            cluster.mountpoint().join(format!("{vol}/unlimited"))
        )),
        Errno::EDQUOT
    );
    cluster.sh(&format!("volume clrquota {vol} --space-quota"));
    cluster.bucket(&vol, "unlimited");
    assert!(
        cluster
            .sh_refused(&format!("volume setquota {vol} --space-quota 1TB"))
            .starts_with("QUOTA_ERROR Can not set")
    );
    assert_eq!(
        json(&cluster, &format!("sh volume update {vol} --user bilbo"))["owner"],
        "bilbo"
    );
    assert_eq!(
        json(
            &cluster,
            &format!("sh bucket update {vol}/six --user frodo")
        )["owner"],
        "frodo"
    );
    cluster.sh(&format!(
        "bucket set-replication-config {vol}/six -t RATIS -r ONE"
    ));
    assert_eq!(
        json(&cluster, &format!("sh bucket info {vol}/six"))["replicationConfig"]["requiredNodes"],
        1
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

fn object_store(cluster: &Cluster, quota: &str) -> std::path::PathBuf {
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(format!("bucket create {vol}/store --layout obs {quota}").trim_end());
    cluster.mountpoint().join(format!("{vol}/store"))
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
fn the_bytes_of_an_open_file_in_an_object_store_keep_their_quota_from_other_writers() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let store = object_store(&cluster, "--space-quota 4MB");
    let other = cluster.mount_again();
    let elsewhere = other.path().join(format!("{vol}/store"));
    let mut open = File::create(store.join("open")).unwrap();
    open.write_all(&vec![1; 3 * MIB as usize]).unwrap();
    assert_eq!(fill(&elsewhere.join("rest"), 64 << 10), MIB);
    open.sync_all().unwrap();
    assert_eq!(fs::metadata(elsewhere.join("open")).unwrap().len(), 3 * MIB);
    drop(open);
    fs::remove_file(store.join("open")).unwrap();

    let mut abandoned = File::create(elsewhere.join("abandoned")).unwrap();
    abandoned.write_all(&vec![1; 2 * MIB as usize]).unwrap();
    fs::remove_file(elsewhere.join("abandoned")).unwrap();
    assert_eq!(fill(&store.join("next"), 1 << 20), MIB);
    assert_eq!(errno(abandoned.write_all(b"more")), Errno::EDQUOT);
    drop(abandoned);
    assert_eq!(fill(&store.join("last"), 1 << 20), 2 * MIB);
}

#[test]
fn an_unlinked_file_takes_quota_until_its_close() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    for (name, limited) in [
        ("whole", format!("bucket setquota {vol}/whole")),
        ("part", format!("key setquota {vol}/part/home")),
    ] {
        if name == "part" && has_object_stores() {
            continue;
        }
        let home = cluster.bucket(&vol, name).join("home");
        fs::create_dir_all(home.join("tmp")).unwrap();
        cluster.sh(&format!("{limited} --space-quota 24MB"));
        let (mut spill, piece) = (
            File::create(home.join("tmp/spill")).unwrap(),
            vec![1; MIB as usize],
        );
        spill.write_all(&piece).unwrap();
        fs::remove_dir_all(home.join("tmp")).unwrap();
        (1..24).for_each(|_| spill.write_all(&piece).unwrap());
        assert_eq!(errno(spill.write_all(&piece)), Errno::EDQUOT);
        spill.sync_all().unwrap();
        assert_eq!(statvfs(&home).unwrap().blocks_available(), 0);
        drop(spill);
        assert_eq!(fill(&home.join("next"), 1 << 20), 24 * MIB);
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
