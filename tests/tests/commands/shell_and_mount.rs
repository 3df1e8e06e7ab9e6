//! The shell and the mount agree on owners, free space, renames and recursive deletes.

use std::fs;
use std::io::Write;
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nix::sys::statvfs::statvfs;
use nix::unistd::User;
use ozone_tests::cluster::binary;
use ozone_tests::{Cluster, ClusterOptions};

fn succeed(cluster: &Cluster, args: &[&str]) -> String {
    let output = cluster.ozone(args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs the shell and replies to its prompt with `answer`.
fn run_with_answer(cluster: &Cluster, args: &[&str], answer: &str) -> Output {
    let mut child = Command::new(binary())
        .arg("--set")
        .arg(format!("ozone.om.address={}", cluster.om_address()))
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(answer.as_bytes()).unwrap();
    drop(stdin);
    child.wait_with_output().expect("wait for the process")
}

/// The name of a user, or the number if the system has no name for it.
fn user_name(uid: u32) -> String {
    let user = User::from_uid(uid.into()).unwrap();
    user.map_or_else(|| uid.to_string(), |user| user.name)
}

#[test]
fn chown_changes_the_owner_that_the_shell_shows() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let file = bucket.join("file");
    fs::write(&file, "content").unwrap();
    // One uid with a user name, and one without.
    for uid in [1, 61_001] {
        for path in [&file, &bucket, &cluster.mountpoint().join(&vol)] {
            chown(path, Some(uid), None).unwrap();
        }
        fs::File::open(&bucket).unwrap().sync_all().unwrap();
        let owner = format!("\"owner\" : {:?}", user_name(uid));
        for args in [
            ["sh", "volume", "info", &vol],
            ["sh", "bucket", "info", &format!("{vol}/bucket")],
            ["sh", "key", "info", &format!("{vol}/bucket/file")],
        ] {
            let stdout = succeed(&cluster, &args);
            assert!(stdout.contains(&owner), "no {owner} in {args:?}: {stdout}");
        }
    }
}

/// Returns the total and available bytes of the filesystem at `path`.
fn disk_space(path: &Path) -> (u64, u64) {
    let found = statvfs(path).unwrap();
    let unit = found.fragment_size();
    (found.blocks() * unit, found.blocks_available() * unit)
}

#[test]
fn df_accounts_for_replicas_on_the_same_disk() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let three = cluster.bucket(&vol, "three");
    succeed(
        &cluster,
        &["sh", "bucket", "create", &format!("{vol}/one"), "-r", "ONE"],
    );
    let one = cluster.mountpoint().join(format!("{vol}/one"));
    let (disk, _) = disk_space(cluster.dir());
    for (path, replicas) in [(cluster.mountpoint(), 3), (three, 3), (one, 1)] {
        let (all, available) = disk_space(&path);
        let (_, left) = disk_space(cluster.dir());
        let path = path.display();
        assert!(all <= disk / replicas, "{path}: {all} of {disk}");
        assert!(all > disk / replicas / 2, "{path}: {all} of {disk}");
        // Concurrent tests use the same disk.
        let slack = 2 << 30;
        assert!(
            available <= (left + slack) / replicas,
            "{path}: {available} of {left}"
        );
    }
}

#[test]
fn buckets_and_volumes_are_deleted_recursively() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    for bucket in ["one", "two"] {
        let bucket = cluster.bucket(&vol, bucket);
        for dir in ["a", "a/b", "a.c", "d"] {
            fs::create_dir(bucket.join(dir)).unwrap();
            for n in 0..3 {
                fs::write(bucket.join(dir).join(format!("f{n}")), "content").unwrap();
            }
        }
        fs::write(bucket.join("a-file"), "content").unwrap();
        fs::File::open(&bucket).unwrap().sync_all().unwrap();
    }
    let delete = ["sh", "bucket", "delete", &format!("{vol}/one")];
    assert_eq!(cluster.ozone(&delete).status.code(), Some(255));
    let recursive = [&delete[..], &["-r"]].concat();
    let unanswered = run_with_answer(&cluster, &recursive, "");
    assert_eq!(unanswered.status.code(), Some(255));
    for answer in ["\n", "no\n"] {
        let output = run_with_answer(&cluster, &recursive, answer);
        assert_eq!(output.status.code(), Some(0));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("Enter 'yes' to proceed"), "{text}");
        assert!(text.ends_with("Operation cancelled.\n"), "{text}");
        assert!(
            cluster
                .mountpoint()
                .join(format!("{vol}/one/a/b/f0"))
                .exists()
        );
    }
    let output = run_with_answer(&cluster, &recursive, "yes\n");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.ends_with("Bucket one is deleted\n"), "{text}");
    let stdout = succeed(&cluster, &["sh", "volume", "delete", "-r", "--yes", &vol]);
    assert_eq!(stdout, format!("Volume {vol} is deleted\n"));
    assert!(!cluster.mountpoint().join(&vol).exists());
}

#[test]
fn an_open_file_stays_writable_after_a_rename_by_the_shell() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let mut file = fs::File::create(bucket.join("a")).unwrap();
    let mut write = |text: &str| {
        file.write_all(text.as_bytes()).unwrap();
        file.sync_all().unwrap();
    };
    let rename = |from, to| {
        succeed(
            &cluster,
            &["sh", "key", "rename", &format!("{vol}/bucket"), from, to],
        )
    };
    write("one ");
    rename("a", "b");
    write("two ");
    fs::rename(bucket.join("b"), bucket.join("c")).unwrap();
    write("three ");
    rename("c", "d");
    write("four");
    let all = "one two three four";
    assert_eq!(fs::read_to_string(bucket.join("d")).unwrap(), all);
    assert_eq!(
        succeed(&cluster, &["sh", "key", "cat", &format!("{vol}/bucket/d")]),
        all
    );
}

#[test]
fn a_bucket_without_a_layout_takes_the_configured_one() {
    let mut cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.default.bucket.layout=OBJECT_STORE".to_owned()],
        ..ClusterOptions::single_replica()
    });
    cluster.sh("volume create vol");
    for (bucket, option, layout) in [
        ("plain", "", "OBJECT_STORE"),
        ("tree", " -l FILE_SYSTEM_OPTIMIZED", "FILE_SYSTEM_OPTIMIZED"),
    ] {
        cluster.sh(&format!("bucket create vol/{bucket}{option}"));
        let info = cluster.sh(&format!("bucket info vol/{bucket}"));
        assert!(info.contains(layout), "{info}");
    }
    cluster.stop();
}
