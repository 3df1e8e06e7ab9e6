//! The long tests of [`crate::coherence`].

use std::fs;
use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_tests::content::{number, write_durably};
use ozone_tests::layout::link_count;
use ozone_tests::ports::free_ports;
use ozone_tests::wait::SetOnDrop;
use ozone_tests::{Cluster, metrics};

use crate::coherence::{absent, names, setup, setup_on};

#[test]
fn changes_are_immediately_visible_on_a_mount_with_warm_caches() {
    let mounts = setup();
    for round in 0..50 {
        let name = |what: &str| format!("{what}{round}");
        let (a, b) = (mounts.here.join(name("a")), mounts.there.join(name("a")));
        // Cache a negative entry on the second mount.
        assert!(absent(&b) && absent(&b));
        fs::write(&a, b"first").unwrap();
        assert_eq!(fs::read(&b).unwrap(), b"first");
        assert_eq!(fs::metadata(&b).unwrap().len(), 5);

        fs::write(&a, b"second, longer").unwrap();
        assert_eq!(fs::metadata(&b).unwrap().len(), 14);
        assert_eq!(fs::read(&b).unwrap(), b"second, longer");

        fs::set_permissions(&a, Permissions::from_mode(0o600)).unwrap();
        assert_eq!(fs::metadata(&b).unwrap().mode() & 0o777, 0o600);

        let moved = mounts.here.join(name("moved"));
        assert!(absent(&mounts.there.join(name("moved"))));
        fs::rename(&a, &moved).unwrap();
        assert!(absent(&b));
        assert_eq!(
            fs::read(mounts.there.join(name("moved"))).unwrap(),
            b"second, longer"
        );

        fs::hard_link(&moved, mounts.here.join(name("link"))).unwrap();
        assert_eq!(
            fs::metadata(mounts.there.join(name("moved")))
                .unwrap()
                .nlink(),
            link_count(2)
        );
        // Now in the opposite direction.
        fs::remove_file(mounts.there.join(name("link"))).unwrap();
        assert!(absent(&mounts.here.join(name("link"))));
        assert_eq!(fs::metadata(&moved).unwrap().nlink(), 1);
        fs::create_dir(mounts.there.join(name("dir"))).unwrap();
        assert!(names(&mounts.here.join(name("dir"))).is_empty());
        fs::write(mounts.here.join(name("dir")).join("inside"), b"x").unwrap();
        assert_eq!(names(&mounts.there.join(name("dir"))), ["inside"]);
        assert_eq!(names(&mounts.here), names(&mounts.there));
    }
}

#[test]
fn a_mount_sees_its_own_creates_in_a_contended_directory() {
    let mounts = setup();
    fs::write(mounts.there.join("x"), b"x").unwrap();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop_guard = SetOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                fs::rename(mounts.there.join("x"), mounts.there.join("y")).unwrap();
                fs::rename(mounts.there.join("y"), mounts.there.join("x")).unwrap();
            }
        });
        for n in 0..200 {
            let created = mounts.here.join(format!("f{n}"));
            fs::write(&created, b"old").unwrap();
            assert!(created.exists(), "{n}");
        }
    });
    mounts.cluster.await_delegation(&mounts.here);
    for n in 0..200 {
        fs::write(mounts.here.join(format!("f{n}")), b"newer").unwrap();
    }
    for n in 0..200 {
        let found = fs::read(mounts.there.join(format!("f{n}"))).unwrap();
        assert_eq!(found, b"newer", "{n}");
    }
}

#[test]
fn reads_are_monotonic() {
    let mounts = setup();
    let path = mounts.here.join("counter");
    write_durably(&path, b"00000000").unwrap();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _stop_guard = SetOnDrop(&stop);
            for n in 1..300 {
                let next = mounts.here.join("next");
                fs::write(&next, format!("{n:08}")).unwrap();
                fs::rename(&next, &path).unwrap();
            }
        });
        let mut last = String::new();
        while !stop.load(Ordering::Acquire) {
            let now = fs::read_to_string(mounts.there.join("counter")).unwrap();
            assert!(now >= last, "{now} after {last}");
            last = now;
        }
    });
    assert_eq!(
        fs::read_to_string(mounts.there.join("counter")).unwrap(),
        "00000299"
    );
}

/// In bytes. Larger than a single kernel read.
const REMOVED_FILE_SIZE: usize = 300_000;

#[test]
fn an_open_racing_with_unlink_reads_the_whole_file_or_gets_enoent() {
    let mounts = setup();
    let (here, there) = (mounts.here.join("file"), mounts.there.join("file"));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut read = 0;
            while !done.load(Ordering::Acquire) {
                match fs::File::open(&there) {
                    Ok(file) => {
                        // The file may be opened before it is written.
                        let mut content = vec![0; REMOVED_FILE_SIZE];
                        let whole = file.metadata().unwrap().len() == REMOVED_FILE_SIZE as u64;
                        if whole {
                            file.read_exact_at(&mut content, 0).unwrap();
                            assert!(content.iter().all(|byte| *byte == b'x'));
                            read += 1;
                        }
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::NotFound, "{error}"),
                }
            }
            read
        });
        let over = SetOnDrop(&done);
        for round in 0..number("RACES", 100) {
            fs::write(&here, vec![b'x'; REMOVED_FILE_SIZE]).unwrap();
            if round % 2 == 0 {
                fs::remove_file(&here).unwrap();
            } else {
                fs::write(mounts.here.join("other"), vec![b'x'; REMOVED_FILE_SIZE]).unwrap();
                fs::rename(mounts.here.join("other"), &here).unwrap();
                fs::remove_file(&here).unwrap();
            }
        }
        drop(over);
        let read = reader.join().unwrap();
        println!("{read} files were read while they were removed");
    });
}

#[test]
fn concurrent_creates_in_one_directory_do_not_wait_for_lease_expiry() {
    const FILES: usize = 200;
    let port = free_ports(1)[0];
    let mounts = setup_on(Cluster::shared(), &format!("metrics=127.0.0.1:{port}"));
    // A mount has waited for the end of a lease in its kernel, or the OM has given up the leases of a mount.
    let expiries = || {
        let waits = [mounts.cluster.om_http(), port]
            .map(|port| metrics::sum(port, "fs_dentry_expiry_waits_total", &[]));
        waits.iter().sum::<u64>() + mounts.cluster.metric_sum("om_cache_resets_total")
    };
    let before = expiries();
    let create = |dir: &Path, prefix: &str| {
        for n in 0..FILES {
            fs::write(dir.join(format!("{prefix}{n}")), b"x").unwrap();
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| create(&mounts.here, "here"));
        scope.spawn(|| create(&mounts.there, "there"));
    });
    // If each conflict waited for a lease to expire, there would be one for each file. A stall of the machine causes a few.
    let expired = expiries() - before;
    assert!(expired < FILES as u64 / 2, "{expired} leases have expired");
    assert_eq!(names(&mounts.here).len(), 2 * FILES);
    assert_eq!(names(&mounts.there).len(), 2 * FILES);
}
