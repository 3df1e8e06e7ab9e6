//! Ownership, permissions and special files, as seen by unprivileged users.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use ozone_tests::{Cluster, ClusterOptions};

/// An unassigned uid and gid.
const USER: u32 = 61_001;
const GROUP: u32 = 61_002;
/// Another user.
const OTHER: u32 = 61_003;

/// Borrows a cluster, and creates a bucket.
fn shared() -> (Cluster, PathBuf) {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "owners");
    (cluster, bucket)
}

/// Starts a cluster whose mount all users can reach, and creates a bucket.
pub(crate) fn start() -> (Cluster, PathBuf) {
    let cluster = Cluster::start(ClusterOptions::default());
    // Temporary directories are private by default.
    fs::set_permissions(cluster.scratch(), Permissions::from_mode(0o755)).unwrap();
    let bucket = cluster.bucket("vol", "owners");
    (cluster, bucket)
}

/// Whether a shell command succeeds for a user, with `path` as its `$0`.
fn may(user: u32, group: u32, command: &str, path: &Path) -> bool {
    let output = Command::new("sh")
        .args(["-c", command])
        .arg(path)
        .current_dir("/")
        .uid(user)
        .gid(group)
        .output()
        .expect("sh starts: tests run as root");
    let error = String::from_utf8_lossy(&output.stderr);
    let refused = ["Permission denied", "not permitted"];
    assert!(
        output.status.success() || refused.iter().any(|why| error.contains(why)),
        "{command} {}: {error}",
        path.display()
    );
    output.status.success()
}

fn set(path: &Path, mode: u32, owner: u32, group: u32) {
    chown(path, Some(owner), Some(group)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn owner(path: &Path) -> (u32, u32, u32) {
    let found = fs::metadata(path).unwrap();
    (found.uid(), found.gid(), found.mode() & 0o7777)
}

const READ: &str = "cat \"$0\" >/dev/null";
const WRITE: &str = "echo more >> \"$0\"";

#[test]
fn file_permissions_are_enforced() {
    let (_cluster, bucket) = shared();
    let path = bucket.join("file");
    fs::write(&path, "content").unwrap();
    // Mode, owner, group; whether USER in GROUP may read, may write.
    let cases = [
        (0o600, 0, 0, false, false),
        (0o644, 0, 0, true, false),
        (0o666, 0, 0, true, true),
        (0o600, USER, 0, true, true),
        (0o400, USER, 0, true, false),
        (0o640, 0, GROUP, true, false),
        (0o660, OTHER, GROUP, true, true),
        (0o660, OTHER, 0, false, false),
        // Only the owner bits apply to the owner.
        (0o066, USER, GROUP, false, false),
    ];
    for (mode, uid, gid, read, write) in cases {
        set(&path, mode, uid, gid);
        let found = (
            may(USER, GROUP, READ, &path),
            may(USER, GROUP, WRITE, &path),
        );
        assert_eq!(found, (read, write), "{mode:o} of {uid}:{gid}");
    }
}

#[test]
fn directory_permissions_are_enforced() {
    let (_cluster, bucket) = shared();
    let dir = bucket.join("dir");
    fs::create_dir(&dir).unwrap();
    let file = dir.join("file");
    fs::write(&file, "content").unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();
    set(&dir, 0o700, 0, 0);
    assert!(!may(USER, GROUP, READ, &file));
    set(&dir, 0o755, 0, 0);
    assert!(may(USER, GROUP, READ, &file));
    assert!(!may(USER, GROUP, "> \"$0\"/new", &dir));
    assert!(!may(USER, GROUP, "rm -f \"$0\"", &file));
    set(&dir, 0o777, 0, 0);
    assert!(may(USER, GROUP, "umask 027; > \"$0\"/new", &dir));
    assert_eq!(owner(&dir.join("new")), (USER, GROUP, 0o640));
    assert!(may(USER, GROUP, "rm \"$0\"", &file));
    // In a sticky directory, users can remove only their own files.
    set(&dir, 0o1777, 0, 0);
    assert!(!may(OTHER, GROUP, "rm -f \"$0\"", &dir.join("new")));
    assert!(!may(
        OTHER,
        GROUP,
        "mv \"$0\" \"$0\"-moved",
        &dir.join("new")
    ));
    assert!(may(USER, GROUP, "rm \"$0\"", &dir.join("new")));
    // Entries of a setgid directory inherit its group, and subdirectories also inherit the bit.
    set(&dir, 0o2777, 0, OTHER);
    assert!(may(USER, GROUP, "> \"$0\"/new; mkdir \"$0\"/sub", &dir));
    assert_eq!(owner(&dir.join("new")).1, OTHER);
    let (_, group, mode) = owner(&dir.join("sub"));
    assert_eq!((group, mode & 0o2000), (OTHER, 0o2000));
}

#[test]
fn creating_volumes_and_buckets_requires_permission() {
    let (cluster, _) = shared();
    let mkdir = |path: &Path| may(USER, GROUP, "mkdir \"$0\"", path);
    assert!(!mkdir(&cluster.mountpoint().join(cluster.unique("mine"))));
    let volume = cluster.mountpoint().join(cluster.volume());
    assert!(
        !mkdir(&volume.join("mine")),
        "a bucket in the volume of root"
    );
    chown(&volume, Some(USER), None).unwrap();
    assert!(mkdir(&volume.join("mine")));
    assert_eq!(owner(&volume.join("mine")), (USER, GROUP, 0o755));
    assert!(!may(OTHER, GROUP, "rmdir \"$0\"", &volume.join("mine")));
    assert!(may(USER, GROUP, "> \"$0\"/file", &volume.join("mine")));
}

#[test]
fn chown_follows_posix_rules_and_is_durable() {
    let (mut cluster, bucket) = start();
    let path = bucket.join("file");
    fs::write(&path, "content").unwrap();
    set(&path, 0o4755, USER, GROUP);
    assert_eq!(owner(&path), (USER, GROUP, 0o4755));
    let give = format!("chown {OTHER} \"$0\"");
    assert!(
        !may(USER, GROUP, &give, &path),
        "only root gives files away"
    );
    assert!(!may(OTHER, GROUP, "chmod 777 \"$0\"", &path));
    assert!(may(USER, GROUP, "chmod 4750 \"$0\"", &path));
    chown(&path, Some(OTHER), None).unwrap();
    assert_eq!(owner(&path), (OTHER, GROUP, 0o750), "set-user-ID is gone");
    File::open(&path).unwrap().sync_all().unwrap();
    cluster.kill9();
    cluster.restart();
    assert_eq!(owner(&path), (OTHER, GROUP, 0o750));
}

#[test]
fn a_former_owner_changes_no_mode_through_an_old_descriptor() {
    let (cluster, _) = shared();
    let vol = cluster.volume();
    cluster.sh(&format!("bucket create {vol}/objects --layout obs"));
    let second = cluster.mount_again();
    let script = format!(
        r#"
import os, sys
for name, change in ("owners/given", "true"), ("objects/given", "true"), ("objects/replaced", "rmdir $d; mkdir -m 700 $d"):
    here, there = (f"{{root}}/{vol}/{{name}}" for root in sys.argv[1:])
    os.mkdir(here, 0o700)
    os.chown(here, {USER}, -1)
    old = os.open(here, os.O_RDONLY)
    assert os.system(f"d={{there}}; {{change}}; chown {OTHER} $d") == 0
    os.seteuid({USER})
    try:
        os.fchmod(old, 0o777)
    except OSError:
        pass
    os.seteuid(0)
    print(oct(os.stat(there).st_mode & 0o777))
"#
    );
    let output = Command::new("python3")
        .args(["-c", &script])
        .arg(cluster.mountpoint())
        .arg(second.path())
        .output()
        .unwrap();
    assert_eq!(output.stdout, "0o700\n".repeat(3).as_bytes(), "{output:?}");
}

#[test]
fn a_capability_replaces_the_ownership_that_another_mount_has_taken() {
    let (cluster, bucket) = shared();
    let second = cluster.mount_again();
    let path = bucket.join("given");
    let _cached = File::create(&path).unwrap();
    chown(&path, Some(USER), None).unwrap();
    let there = second.path().join(cluster.volume()).join("owners/given");
    chown(there, Some(OTHER), None).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().uid(), OTHER);
    assert!(!may(USER, GROUP, "chmod 604 $0", &path));
    let output = Command::new("setpriv")
        .arg(format!("--reuid={USER}"))
        .args([
            "--inh-caps=+fowner",
            "--ambient-caps=+fowner",
            "chmod",
            "604",
        ])
        .arg(&path)
        .output()
        .unwrap();
    assert_eq!(
        fs::metadata(&path).unwrap().mode() & 0o777,
        0o604,
        "{output:?}"
    );
}
