//! Cache coherence between two mounts and the CLI: changes are visible immediately, even with warm caches.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use ozone_tests::cluster::{EVICTION_MESSAGE, SecondMount};
use ozone_tests::content::write_durably;
use ozone_tests::{Cluster, ClusterOptions};

/// One bucket on two mounts.
pub(crate) struct TwoMounts {
    pub(crate) here: PathBuf,
    pub(crate) there: PathBuf,
    pub(crate) second: SecondMount,
    pub(crate) cluster: Cluster,
}

pub(crate) fn setup() -> TwoMounts {
    setup_on(Cluster::shared(), "rw")
}

/// The options are those of the second mount.
pub(crate) fn setup_on(cluster: Cluster, options: &str) -> TwoMounts {
    let vol = cluster.volume();
    let here = cluster.bucket(&vol, "bucket");
    let second = cluster.mount_again_with(options);
    let there = second.path().join(format!("{vol}/bucket"));
    TwoMounts {
        here,
        there,
        second,
        cluster,
    }
}

pub(crate) fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

pub(crate) fn absent(path: &Path) -> bool {
    fs::metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

#[test]
fn an_open_file_sees_writes_from_another_mount() {
    let mounts = setup();
    write_durably(&mounts.here.join("f"), &[b'a'; 10_000]).unwrap();
    let open = fs::File::open(mounts.there.join("f")).unwrap();
    let mut buffer = vec![0; 10_000];
    open.read_exact_at(&mut buffer, 0).unwrap();
    assert!(buffer.iter().all(|byte| *byte == b'a'));
    let mut writer = OpenOptions::new()
        .write(true)
        .open(mounts.here.join("f"))
        .unwrap();
    writer.write_all(&vec![b'b'; 10_000]).unwrap();
    writer.sync_all().unwrap();
    open.read_exact_at(&mut buffer, 0).unwrap();
    assert!(buffer.iter().all(|byte| *byte == b'b'));
}

#[test]
fn cached_pages_are_invalidated_when_another_mount_gets_the_delegation() {
    let mounts = setup();
    write_durably(&mounts.here.join("f"), &[b'a'; 10_000]).unwrap();
    let open = fs::File::open(mounts.there.join("f")).unwrap();
    let mut buffer = vec![0; 10_000];
    for round in *b"bcd" {
        open.read_exact_at(&mut buffer, 0).unwrap();
        // The delegation invalidates the second mount's whole cache, and that mount gets no further invalidations.
        mounts.cluster.await_delegation(&mounts.here);
        let writer = OpenOptions::new()
            .write(true)
            .open(mounts.here.join("f"))
            .unwrap();
        writer.write_all_at(&vec![round; 10_000], 0).unwrap();
        writer.sync_all().unwrap();
        open.read_exact_at(&mut buffer, 0).unwrap();
        assert!(buffer.iter().all(|byte| *byte == round), "stale data");
    }
}

#[test]
fn cli_changes_are_immediately_visible_on_mounts() {
    let mounts = setup();
    let local = mounts.cluster.scratch().join("local");
    let key = format!("{}/bucket/key", mounts.cluster.volume());
    for round in 0..5 {
        let (here, there) = (mounts.here.join("key"), mounts.there.join("key"));
        assert!(absent(&here) && absent(&there));
        fs::write(&local, format!("round {round}")).unwrap();
        let put = mounts
            .cluster
            .ozone(&["sh", "key", "put", &key, local.to_str().unwrap()]);
        assert!(put.status.success(), "{put:?}");
        assert_eq!(fs::read_to_string(&here).unwrap(), format!("round {round}"));
        assert_eq!(
            fs::read_to_string(&there).unwrap(),
            format!("round {round}")
        );
        let deleted = mounts.cluster.ozone(&["sh", "key", "delete", &key]);
        assert!(deleted.status.success(), "{deleted:?}");
    }
}

#[test]
fn chown_does_not_revert_a_chmod_from_another_mount() {
    let mounts = setup();
    let (here, there) = (mounts.here.join("f"), mounts.there.join("f"));
    let file = fs::File::create(&here).unwrap();
    fs::set_permissions(&here, Permissions::from_mode(0o4755)).unwrap();
    assert_eq!(file.metadata().unwrap().mode() & 0o7777, 0o4755);
    fs::set_permissions(&there, Permissions::from_mode(0o600)).unwrap();
    fchown(&file, Some(1), None).unwrap();
    assert_eq!(fs::metadata(&there).unwrap().mode() & 0o7777, 0o600);
}

#[test]
fn exclusive_creation_has_one_winner_among_mounts() {
    let mounts = setup();
    for n in 0..50 {
        let create = |dir: &Path| fs::File::create_new(dir.join(format!("f{n}"))).is_ok();
        let (a, b) = std::thread::scope(|scope| {
            let a = scope.spawn(|| create(&mounts.here));
            let b = scope.spawn(|| create(&mounts.there));
            (a.join().unwrap(), b.join().unwrap())
        });
        assert!(a != b, "round {n}: {a} and {b}");
    }
}

#[test]
fn a_killed_mount_blocks_writers_only_briefly() {
    // The log of a shared cluster could show the eviction of another test's mount.
    let mut mounts = setup_on(Cluster::start(ClusterOptions::default()), "rw");
    write_durably(&mounts.here.join("f"), b"1").unwrap();
    assert_eq!(fs::read(mounts.there.join("f")).unwrap(), b"1");
    mounts.second.kill9();
    fs::write(mounts.here.join("f"), b"2").unwrap();
    // A writer that waits for more than the lease of the dead mount waits for its eviction.
    assert!(!mounts.cluster.log().contains(EVICTION_MESSAGE));
}
