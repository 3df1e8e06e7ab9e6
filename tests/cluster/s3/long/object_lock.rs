//! Object lock binds the mount and the commands, also under a wrong clock.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use nix::errno::Errno;
use ozone_tests::clock::{self, Clock};
use ozone_tests::shell::errno;
use ozone_tests::{Cluster, ClusterOptions, ozone_fs};

const LOCKED: &str = "protected by object lock";

#[test]
fn a_compliance_lock_binds_root_after_a_kill_and_a_jump_of_a_year() {
    let dir = tempfile::tempdir().unwrap();
    clock::build_library(dir.path());
    let (clock, environment) = Clock::new(dir.path(), "cluster");
    let mut cluster = Cluster::start(ClusterOptions {
        environment,
        ..Default::default()
    });
    let tree = cluster.bucket("vol", "tree");
    fs::create_dir_all(tree.join("a/b")).unwrap();
    cluster.await_delegation(&tree.join("a/b"));
    cluster.sh("bucket create /vol/flat --object-lock");
    assert!(cluster.sh("bucket info /vol/flat").contains("OBJECT_STORE"));
    for bucket in ["tree", "flat"] {
        cluster.sh(&format!(
            "bucket set-object-lock /vol/{bucket} --mode compliance --days 30"
        ));
    }
    fs::write(tree.join("draft"), "draft").unwrap();
    let mut file = File::create(tree.join("a/b/file")).unwrap();
    file.write_all(b"record").unwrap();
    file.set_permissions(Permissions::from_mode(0o444)).unwrap();
    assert_eq!(errno(file.write_all(b"more")), Errno::EPERM);
    drop(file);

    let object = cluster.mountpoint().join("vol/flat/key");
    fs::write(&object, "record").unwrap();
    let info: serde_json::Value =
        serde_json::from_str(&cluster.sh("key info /vol/flat/key")).unwrap();
    assert_eq!(info["objectLock"]["mode"], "COMPLIANCE");
    let version = format!(
        "/vol/flat/key --version-id {}",
        info["versionId"].as_str().unwrap()
    );
    fs::write(&object, "newer").unwrap();
    fs::remove_file(&object).unwrap();
    a_hold_and_a_governance_retention_can_end(&cluster);
    assert_locked(&cluster, &version);

    cluster.kill9();
    clock.shift(366 * 24);
    cluster.restart();
    assert_locked(&cluster, &version);
}

fn a_hold_and_a_governance_retention_can_end(cluster: &Cluster) {
    // A default retention would lock the file between these steps.
    cluster.sh("bucket create /vol/cases --object-lock --layout fso");
    let dir = cluster.mountpoint().join("vol/cases/case");
    fs::create_dir(&dir).unwrap();
    let mut file = File::create(dir.join("file")).unwrap();
    file.write_all(b"buffered").unwrap();
    let lock = |options| cluster.sh(&format!("key lock /vol/cases/case/file {options}"));
    lock("--legal-hold on");
    assert_eq!(errno(file.write_all(b"more")), Errno::EPERM);
    drop(file);
    assert_eq!(cluster.sh("key cat /vol/cases/case/file"), "buffered");
    let moved = dir.with_file_name("closed");
    assert_eq!(errno(fs::rename(&dir, &moved)), Errno::EPERM);
    lock("--legal-hold off");
    fs::rename(&dir, &moved).unwrap();
    fs::rename(&moved, &dir).unwrap();
    lock("--mode governance --until 2999-01-01T00:00:00Z");
    assert_eq!(errno(fs::remove_dir_all(&dir)), Errno::EPERM);
    lock("--no-retention --bypass-governance");
    fs::write(dir.join("file"), "free").unwrap();
    lock("--mode governance --until 2999-01-01T00:00:00Z");
    cluster.sh("key delete /vol/cases/case/file --bypass-governance --set fs.trash.interval=1");
    fs::remove_dir_all(&dir).unwrap();
}

fn assert_locked(cluster: &Cluster, version: &str) {
    let tree = cluster.mountpoint().join("vol/tree");
    let (file, new) = (tree.join("a/b/file"), tree.join("new"));
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    for attempt in [
        fs::write(&file, "forged"),
        File::options().append(true).open(&file).map(drop),
        fs::remove_file(&file),
        fs::hard_link(&file, &new),
        fs::rename(&file, &new),
        fs::rename(tree.join("draft"), &file),
        fs::rename(tree.join("a"), &new),
    ] {
        assert_eq!(errno(attempt), Errno::EPERM);
    }
    for line in [
        "-rm -r -skipTrash /vol/tree/a",
        "-D fs.trash.interval=1 -rm -r /vol/tree/a",
    ] {
        let refusal = ozone_fs::refused(cluster, 1, &Vec::from_iter(line.split(' ')));
        assert!(refusal.contains(LOCKED), "{refusal}");
    }
    for line in [
        &format!("key delete {version}"),
        &format!("key delete {version} --bypass-governance"),
        &format!("key lock {version} --no-retention --bypass-governance"),
        "bucket delete -r -y /vol/flat",
    ] {
        assert!(cluster.sh_refused(line).contains(LOCKED), "{line}");
    }
    assert_eq!(fs::read_to_string(&file).unwrap(), "record");
    assert_eq!(cluster.sh(&format!("key cat {version}")), "record");
}

#[test]
fn the_default_retention_locks_the_files_of_cp_and_rsync() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "tree");
    cluster.sh("bucket update /vol/tree --journal off");
    cluster.sh("bucket set-object-lock /vol/tree --mode compliance --days 30");
    let local = tempfile::tempdir().unwrap();
    let script = format!(
        "echo record >file; touch -d 2020-01-01 file; rsync -a file {0}/synced; cp file {0}/copied",
        bucket.display()
    );
    ozone_tests::shell::run(local.path(), "sh", &["-ec", &script]);
    for name in ["copied", "synced"] {
        assert_eq!(
            errno(fs::remove_file(bucket.join(name))),
            Errno::EPERM,
            "{name}"
        );
    }
    for name in ["copied", "synced"] {
        ozone_tests::wait::wait_for(std::time::Duration::from_secs(90), || {
            let info = cluster.sh(&format!("key info /vol/tree/{name}"));
            info.contains("COMPLIANCE").then_some(()).ok_or(info)
        });
        assert_eq!(errno(fs::write(bucket.join(name), "forged")), Errno::EPERM);
        assert_eq!(fs::read(bucket.join(name)).unwrap(), b"record\n");
    }
    let times = [bucket.join("synced"), local.path().join("file")];
    let [copy, original] = times.map(|it| it.metadata().unwrap().modified().unwrap());
    assert_eq!(copy, original);
}
