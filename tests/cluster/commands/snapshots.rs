//! Creating, browsing, diffing and deleting snapshots, across crashes.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::content::write_durably;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates directories, small and large files, and links.
fn populate(bucket: &Path) {
    fs::create_dir_all(bucket.join("dir/deep")).unwrap();
    fs::write(bucket.join("small"), "small content").unwrap();
    fs::write(bucket.join("dir/large"), vec![7; 3 << 20]).unwrap();
    fs::write(bucket.join("dir/deep/kept"), "kept").unwrap();
    fs::hard_link(bucket.join("small"), bucket.join("dir/other name")).unwrap();
    symlink("../small", bucket.join("dir/link")).unwrap();
    fs::set_permissions(bucket.join("small"), fs::Permissions::from_mode(0o640)).unwrap();
}

/// Lists the checksums of all files and the attributes of all entries, except inode numbers.
fn fingerprint(dir: &Path) -> String {
    let files = run(
        dir,
        "sh",
        &[
            "-c",
            "find . -type f -print0 | sort -z | xargs -0 -r sha256sum",
        ],
    );
    let stats = run(
        dir,
        "sh",
        &[
            "-c",
            "find . -mindepth 1 -printf '%P %M %U %G %n %s %T@ %l\n' | sort",
        ],
    );
    files + &stats
}

#[test]
fn a_snapshot_is_unaffected_by_later_changes() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    populate(&bucket);
    let before = fingerprint(&bucket);
    assert_eq!(cluster.sh("snapshot create vol/bucket first"), "");
    fs::write(bucket.join("small"), "other").unwrap();
    let mut large = File::options()
        .write(true)
        .open(bucket.join("dir/large"))
        .unwrap();
    large.write_all(b"overwritten").unwrap();
    large.sync_all().unwrap();
    fs::rename(bucket.join("dir/deep"), bucket.join("moved")).unwrap();
    fs::remove_file(bucket.join("dir/link")).unwrap();
    cluster.sh("snapshot create vol/bucket second");
    let second = fingerprint(&bucket);
    fs::remove_dir_all(bucket.join("dir")).unwrap();
    fs::File::open(&bucket).unwrap().sync_all().unwrap();

    let snapshot_dir = bucket.join(".snapshot");
    let names: Vec<_> = run(&snapshot_dir, "ls", &[])
        .lines()
        .map(str::to_owned)
        .collect();
    assert_eq!(names, ["first", "second"]);
    assert_eq!(fingerprint(&snapshot_dir.join("first")), before);
    assert_eq!(fingerprint(&snapshot_dir.join("second")), second);
    assert!(
        !run(&bucket, "ls", &["-a"]).contains(".snapshot"),
        ".snapshot must not be listed"
    );
    let (old, live) = (snapshot_dir.join("first/small"), bucket.join("small"));
    let (old, live) = (fs::metadata(old).unwrap(), fs::metadata(live).unwrap());
    assert_ne!(old.ino(), live.ino());
    assert_eq!(
        cluster.sh("key cat vol/bucket/.snapshot/first/small"),
        "small content"
    );
    let listed = cluster.sh("key list vol/bucket/.snapshot/first");
    assert!(
        listed.contains("\".snapshot/first/dir/deep/kept\""),
        "{listed}"
    );

    cluster.kill9();
    cluster.restart();
    assert_eq!(fingerprint(&snapshot_dir.join("first")), before);
    assert_eq!(fingerprint(&snapshot_dir.join("second")), second);
    // Restore the deleted directory from the snapshot.
    run(&bucket, "cp", &["-a", ".snapshot/first/dir", "dir"]);
    assert_eq!(
        fs::read(bucket.join("dir/large")).unwrap(),
        vec![7; 3 << 20]
    );
}

#[test]
fn a_no_flush_snapshot_does_not_recall_the_directory_delegation() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let mut round = 0;
    // Retry, because the delegation also expires if the mount stalls for a second.
    wait_for(RECLAIM_TIMEOUT, || {
        round += 1;
        let sent = bucket.join(format!("sent-{round}"));
        write_durably(&sent, b"content").unwrap();
        cluster.await_delegation(&bucket);
        let requests = || cluster.om_requests("Create") + cluster.om_requests("DelegateDirectory");
        let calls = requests();
        let line = format!("snapshot create {vol}/bucket no-flush-{round} --no-flush");
        assert_eq!(cluster.sh(&line), "");
        fs::create_dir(bucket.join(format!("held-back-{round}"))).unwrap();
        let snapshot_dir = format!(".snapshot/no-flush-{round}/sent-{round}");
        assert_eq!(fs::read(bucket.join(snapshot_dir)).unwrap(), b"content");
        match requests() - calls {
            0 => Ok(()),
            calls => Err(format!("the create needed {calls} requests")),
        }
    });
}

#[test]
fn nothing_in_a_snapshot_can_be_changed() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    populate(&bucket);
    cluster.sh(&format!("snapshot create {vol}/bucket s1x"));
    let snapshot_dir = bucket.join(".snapshot/s1x");
    let refusals = [
        errno(fs::write(snapshot_dir.join("small"), "x")),
        errno(fs::write(snapshot_dir.join("new"), "x")),
        errno(fs::create_dir(snapshot_dir.join("new"))),
        errno(fs::remove_file(snapshot_dir.join("small"))),
        errno(fs::remove_dir(snapshot_dir.join("dir/deep"))),
        errno(fs::rename(
            snapshot_dir.join("small"),
            snapshot_dir.join("s"),
        )),
        errno(fs::hard_link(
            snapshot_dir.join("small"),
            snapshot_dir.join("s"),
        )),
        errno(fs::set_permissions(
            snapshot_dir.join("small"),
            fs::Permissions::from_mode(0o600),
        )),
        errno(fs::create_dir(bucket.join("dir/.snapshot/new"))),
        errno(fs::remove_dir(bucket.join(".snapshot"))),
        errno(fs::remove_dir(bucket.join("dir/.snapshot/s1x"))),
        errno(fs::rename(bucket.join("dir"), bucket.join(".snapshot"))),
        errno(symlink("x", snapshot_dir.join("new"))),
    ];
    for (at, refusal) in refusals.iter().enumerate() {
        assert_eq!(*refusal, Errno::EROFS, "change {at}");
    }
    for path in [snapshot_dir.clone(), snapshot_dir.join("small")] {
        File::open(path).unwrap().sync_all().unwrap();
    }
    let exists = fs::create_dir(bucket.join(".snapshot"));
    assert_eq!(errno(exists), Errno::EEXIST);
    let across = fs::rename(snapshot_dir.join("small"), bucket.join("s"));
    assert!(matches!(errno(across), Errno::EROFS | Errno::EXDEV));
    assert_eq!(
        fs::read_to_string(snapshot_dir.join("small")).unwrap(),
        "small content"
    );
    let put = cluster.sh_refused(&format!(
        "key put {vol}/bucket/.snapshot/s1x/k /etc/hostname"
    ));
    assert!(put.contains("INVALID_KEY_NAME"), "{put}");
    // The name is free in a directory that no snapshot has.
    fs::create_dir_all(bucket.join("new/.snapshot/own")).unwrap();
}

#[test]
fn a_diff_reports_creates_deletes_modifications_and_renames() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let at = format!("{vol}/bucket");
    let bucket = cluster.bucket(&vol, "bucket");
    populate(&bucket);
    cluster.sh(&format!("snapshot create {at} from"));
    fs::write(bucket.join("new"), "new").unwrap();
    fs::write(bucket.join("dir/deep/kept"), "modified").unwrap();
    fs::rename(bucket.join("dir/large"), bucket.join("dir/renamed")).unwrap();
    fs::remove_file(bucket.join("dir/link")).unwrap();
    cluster.sh(&format!("snapshot create {at} to1"));
    let unknown = cluster.sh(&format!("snapshot diff {at} from to1 -r"));
    assert!(
        unknown.starts_with("No snapshot diff job found"),
        "{unknown}"
    );
    let submitted = cluster.sh(&format!("snapshot diff {at} from to1"));
    assert!(
        submitted.starts_with("Submitting a new job."),
        "{submitted}"
    );
    let report = cluster.sh(&format!("snapshot diff {at} from to1 --get-report"));
    let expected = "Difference between snapshot: from and snapshot: to1\n\
                    -\t./dir/link\n\
                    R\t./dir/large -> ./dir/renamed\n\
                    +\t./new\n\
                    M\t./dir/deep/kept\n\n";
    assert_eq!(report, expected);
    let first = cluster.sh(&format!("snapshot diff {at} from to1 -r -p 3"));
    let token = first.split_once("Next token: ").unwrap().1.trim();
    let rest = cluster.sh(&format!(
        "snapshot diff {at} from to1 -r -p 3 -t {token} --json"
    ));
    assert!(rest.contains("\"diffType\" : \"M\""), "{rest}");
    assert!(rest.contains("\"jobStatus\" : \"DONE\""), "{rest}");
    assert!(
        rest.contains("\"sourcePath\" : \"./dir/deep/kept\""),
        "{rest}"
    );
    assert!(!rest.contains("nextToken"), "{rest}");
    let jobs = cluster.sh(&format!(
        "snapshot listDiff {at} --job-status done --verbose"
    ));
    assert!(jobs.contains("\"totalDiffEntries\" : 4"), "{jobs}");
}

#[test]
fn invalid_snapshot_requests_return_specific_errors() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    cluster.bucket(&vol, "other");
    cluster.sh(&format!("snapshot create {vol}/bucket taken"));
    cluster.sh(&format!("snapshot create {vol}/bucket later"));
    cluster.sh(&format!("snapshot create {vol}/other elsewhere"));
    for (line, expected) in [
        ("snapshot create VOL/bucket taken", "FILE_ALREADY_EXISTS"),
        ("snapshot create VOL/bucket no", "INVALID_SNAPSHOT_ERROR"),
        (
            "snapshot create VOL/bucket Upper_Case",
            "INVALID_SNAPSHOT_ERROR",
        ),
        ("snapshot create VOL/nothing name", "BUCKET_NOT_FOUND"),
        ("snapshot create nothing/bucket name", "VOLUME_NOT_FOUND"),
        ("snapshot info VOL/bucket nothing", "FILE_NOT_FOUND"),
        ("snapshot delete VOL/bucket nothing", "FILE_NOT_FOUND"),
        ("snapshot diff VOL/bucket taken elsewhere", "FILE_NOT_FOUND"),
        (
            "snapshot rename VOL/bucket taken new",
            "ozone.om.snapshot.rename.allowed",
        ),
        ("bucket delete VOL/bucket", "CONTAINS_SNAPSHOT"),
        ("key cat VOL/bucket/.snapshot/nothing/key", "FILE_NOT_FOUND"),
        ("key cat VOL/bucket/.snapshot/taken/key", "KEY_NOT_FOUND"),
    ] {
        let text = cluster.sh_refused(&line.replace("VOL", &vol));
        assert!(text.contains(expected), "{line}: {text}");
    }
    let missing = fs::metadata(bucket.join(".snapshot/nothing"));
    assert_eq!(errno(missing), Errno::ENOENT);
    let info = cluster.sh(&format!("snapshot info {vol}/bucket taken"));
    for field in [
        "\"snapshotStatus\" : \"SNAPSHOT_ACTIVE\"",
        "\"checkpointDir\" : \"-",
    ] {
        assert!(info.contains(field), "{info}");
    }
    let listed = cluster.sh(&format!("snapshot list {vol}/bucket"));
    assert!(
        listed.contains("taken") && listed.contains("later"),
        "{listed}"
    );
    // The default name is a timestamp.
    let created = cluster.sh(&format!("snapshot create {vol}/bucket --verbose"));
    assert!(created.starts_with("Created snapshot 's20"), "{created}");
}

#[test]
fn only_root_lists_trusted_attributes_in_live_files_and_snapshots() {
    const LIST: &str = "
import os, sys
fd = os.open(sys.argv[1], os.O_RDONLY)
os.setuid(int(sys.argv[2]))
print(*sorted(os.listxattr(fd)))
";
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    fs::write(bucket.join("file"), "").unwrap();
    for name in ["trusted.a", "user.b"] {
        run(&bucket, "setfattr", &["-n", name, "-v", "value", "file"]);
    }
    cluster.sh(&format!("snapshot create {vol}/bucket first"));
    for path in ["file", ".snapshot/first/file"] {
        let list = |uid| run(&bucket, "python3", &["-c", LIST, path, uid]);
        assert_eq!(list("0").trim(), "trusted.a user.b", "{path}");
        assert_eq!(list("1000").trim(), "user.b", "{path}");
    }
}
