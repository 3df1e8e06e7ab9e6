//! The long tests of [`crate::shared_names`].

use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use ozone_tests::s3::S3;
use ozone_tests::wait::SetOnDrop;
use ozone_tests::{Cluster, ClusterOptions};

use crate::shared_names::{exists, on_both, shared, succeeds};

/// Two workers race for each job. Some of the files are open, and some replace their target.
fn take_jobs(dirs: &[PathBuf; 2], jobs: usize) {
    let job = |dir: &Path, n: usize| dir.join(format!("queue/{n}"));
    let done = |dir: &Path, n: usize| dir.join(format!("done/{n}"));
    let subdirs = ["queue", "done"].map(|name| dirs[0].join(name));
    subdirs.iter().for_each(|dir| fs::create_dir(dir).unwrap());
    for n in 0..jobs {
        File::create(job(&dirs[0], n)).unwrap();
        if n % 5 == 0 {
            File::create(done(&dirs[0], n)).unwrap();
        }
    }
    for dir in subdirs {
        File::open(dir).unwrap().sync_all().unwrap();
    }
    let [first, second] = on_both(dirs, |dir| {
        let take = |n| {
            let _open = (n % 3 == 0).then(|| File::open(job(dir, n)));
            succeeds(fs::rename(job(dir, n), done(dir, n)), ErrorKind::NotFound)
        };
        (0..jobs).map(take).collect::<Vec<_>>()
    });
    let wrong: Vec<_> = (0..jobs).filter(|n| first[*n] == second[*n]).collect();
    assert!(wrong.is_empty(), "taken twice or never: {wrong:?}");
    let taken = first.iter().filter(|taken| **taken).count();
    println!("{jobs} jobs: the workers took {taken} and {}", jobs - taken);
}

#[test]
fn two_mounts_take_each_job_by_rename_exactly_once() {
    let jobs = std::env::var("JOBS").map_or(200, |jobs| jobs.parse().unwrap());
    let cluster = Cluster::start(ClusterOptions::default());
    let second = cluster.mount_again();
    cluster.bucket("vol", "tree");
    cluster.sh("bucket create vol/objects --layout OBJECT_STORE");
    for (bucket, jobs) in [("vol/tree", jobs), ("vol/objects", 50)] {
        take_jobs(
            &[
                cluster.mountpoint().join(bucket),
                second.path().join(bucket),
            ],
            jobs,
        );
    }
}

#[test]
fn lock_files_made_with_o_excl_lose_no_update() {
    const UPDATES: usize = 30;
    let shared = shared();
    let read = |dir: &Path| -> usize {
        fs::read_to_string(dir.join("counter"))
            .unwrap()
            .parse()
            .unwrap()
    };
    fs::write(shared.dirs[0].join("counter"), "0").unwrap();
    let failed = AtomicBool::new(false);
    on_both(&shared.dirs, |dir| {
        let on_panic = SetOnDrop(&failed);
        for _ in 0..UPDATES {
            while !succeeds(File::create_new(dir.join("lock")), ErrorKind::AlreadyExists) {
                assert!(!failed.load(Ordering::Acquire));
            }
            fs::write(dir.join("next"), (read(dir) + 1).to_string()).unwrap();
            fs::rename(dir.join("next"), dir.join("counter")).unwrap();
            fs::remove_file(dir.join("lock")).unwrap();
        }
        std::mem::forget(on_panic);
    });
    assert_eq!(on_both(&shared.dirs, read), [2 * UPDATES; 2]);
}

/// Each kernel holds the directory's lock while its change waits for the other mount.
#[test]
fn two_mounts_that_create_one_name_do_not_deadlock_and_both_find_it() {
    let shared = shared();
    for n in 0..60 {
        let name = n.to_string();
        assert!(!shared.dirs.iter().any(|dir| exists(&dir.join(&name))));
        let [first, second] = on_both(&shared.dirs, |dir| {
            let path = dir.join(&name);
            let created = match n % 3 {
                0 => fs::create_dir(&path),
                1 => symlink("target", &path),
                _ => File::create_new(&path).map(drop),
            };
            assert!(exists(&path), "{n}: not found after {created:?}");
            succeeds(created, ErrorKind::AlreadyExists)
        });
        assert_ne!(first, second, "{n}");
    }
}

/// Whether a client sees the change with this number.
type Observer<'a> = &'a (dyn Fn(usize) -> bool + Sync);

/// Makes changes 1 to `count`. Once one is acknowledged, or seen by any observer, all observers must see it.
fn observe(what: &str, count: usize, observers: &[Observer<'_>], change: impl Fn(usize)) {
    let (visible, done) = (&AtomicUsize::new(0), &AtomicBool::new(false));
    thread::scope(|scope| {
        let _stop_guard = SetOnDrop(done);
        for (id, sees) in observers.iter().enumerate() {
            scope.spawn(move || {
                while !done.load(Ordering::Acquire) {
                    let n = visible.load(Ordering::SeqCst);
                    assert!(n == 0 || sees(n), "observer {id} misses {what} {n}");
                    if n < count && sees(n + 1) {
                        visible.fetch_max(n + 1, Ordering::SeqCst);
                    }
                    thread::yield_now();
                }
            });
        }
        for n in 1..=count {
            change(n);
            visible.fetch_max(n, Ordering::SeqCst);
        }
        assert!(observers.iter().all(|sees| sees(count)), "{what}");
    });
}

#[test]
fn a_change_that_one_client_has_seen_is_visible_to_all() {
    const CHANGES: usize = 24;
    let shared = shared();
    let [here, there] = &shared.dirs;
    let (s3, bucket) = (S3::of(&shared.cluster, "root"), &shared.bucket);
    let status = |method, n: usize| s3.call(method, &format!("/{bucket}/{n}"), b"").status;
    let at = |dir: &Path, n: usize| dir.join(n.to_string());
    let [a, b] = [here, there].map(|dir| move |n| exists(&at(dir, n)));
    let c = |n| status("HEAD", n) == 200;
    observe("creation", CHANGES, &[&a, &b, &c], |n| match n % 2 {
        0 => assert_eq!(status("PUT", n), 200),
        _ => drop(File::create_new(at(here, n)).unwrap()),
    });
    let stat = |dir, n| fs::metadata(at(dir, n)).unwrap();
    let [d, e] = [here, there].map(|dir| move |n| stat(dir, n).mode() & 0o777 == 0o777);
    observe("chmod", CHANGES, &[&d, &e], |n| {
        fs::set_permissions(at(here, n), Permissions::from_mode(0o777)).unwrap();
    });
    let [d, e] = [here, there].map(|dir| move |n| stat(dir, n).len() == 7);
    observe("truncation", CHANGES, &[&d, &e], |n| {
        nix::unistd::truncate(&at(there, n), 7).unwrap();
    });
    let gone: [Observer<'_>; 3] = [&|n| !a(n), &|n| !b(n), &|n| !c(n)];
    observe("removal", CHANGES, &gone, |n| match n % 6 {
        0 => drop(shared.cluster.sh(&format!("key delete s3v/{bucket}/{n}"))),
        1 | 2 => assert_eq!(status("DELETE", n), 204),
        _ => fs::remove_file(at(there, n)).unwrap(),
    });
}

#[test]
fn a_mount_shows_its_own_change_of_a_size_once_another_mount_has() {
    let shared = shared();
    type Grow = fn(&File, u64);
    let ways: [(&str, Grow); 3] = [
        ("truncation", |file, size| file.set_len(size).unwrap()),
        ("write", |file, size| {
            file.write_all_at(b"x", size - 1).unwrap()
        }),
        ("allocation", |file, size| {
            nix::fcntl::posix_fallocate(file, 0, size.cast_signed()).unwrap()
        }),
    ];
    for (what, grow) in ways {
        let paths = shared.dirs.each_ref().map(|dir| dir.join(what));
        let writer = File::create_new(&paths[0]).unwrap();
        let _reader = File::open(&paths[1]).unwrap();
        let [a, b] = paths
            .each_ref()
            .map(|path| move |n: usize| fs::metadata(path).unwrap().len() >= n as u64);
        observe(what, 80, &[&a, &b], |n| grow(&writer, n as u64));
    }
}

/// The kernel repeats a call only once after ESTALE.
#[test]
fn a_name_that_is_replaced_all_the_time_can_always_be_opened() {
    let shared = shared();
    let replace = |writer: usize| {
        let dir = &shared.dirs[writer % 2];
        fs::write(dir.join(writer.to_string()), b"content").unwrap();
        fs::rename(dir.join(writer.to_string()), dir.join("key")).unwrap();
    };
    replace(0);
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = SetOnDrop(&done);
        for writer in 1..=5 {
            let (done, replace) = (&done, &replace);
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    replace(writer);
                }
            });
        }
        for _ in 0..200 {
            assert_eq!(fs::read(shared.dirs[0].join("key")).unwrap(), b"content");
            assert_eq!(fs::metadata(shared.dirs[0].join("key")).unwrap().len(), 7);
        }
    });
}
