//! Quotas as programs and administrators see them.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::statvfs::statvfs;
use ozone_tests::cluster::Paused;
use ozone_tests::layout::has_object_stores;
use ozone_tests::metrics::directory_recalls;
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn run(cluster: &Cluster, line: &str) -> String {
    let output = cluster.ozone(&line.split(' ').collect::<Vec<_>>());
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{line}: {output:?}"
    );
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, line)).unwrap()
}

/// Writes until the quota is full. The error must come from `write`, and all bytes before it must last.
pub(crate) fn fill(path: &Path, piece: usize) -> u64 {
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

pub(crate) fn object_store(cluster: &Cluster, quota: &str) -> std::path::PathBuf {
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(format!("bucket create {vol}/store --layout obs {quota}").trim_end());
    cluster.mountpoint().join(format!("{vol}/store"))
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
