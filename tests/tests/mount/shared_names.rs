//! Names and attributes are linearizable across mounts, S3 and the command line.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use ozone_tests::cluster::SecondMount;
use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Cluster, ClusterOptions};

/// One bucket on two mounts.
struct Shared {
    /// The name of the bucket in `s3v`.
    bucket: String,
    dirs: [PathBuf; 2],
    _mounts: [SecondMount; 2],
    cluster: Cluster,
}

fn shared() -> Shared {
    let cluster = Cluster::shared();
    let bucket = cluster.unique("bucket");
    cluster.sh(&format!(
        "bucket create s3v/{bucket} --layout FILE_SYSTEM_OPTIMIZED"
    ));
    let mounts = [(); 2].map(|()| cluster.mount_again());
    Shared {
        dirs: mounts
            .each_ref()
            .map(|mount| mount.path().join("s3v").join(&bucket)),
        bucket,
        _mounts: mounts,
        cluster,
    }
}

pub(crate) fn on_both<T: Send>(dirs: &[PathBuf; 2], work: impl Fn(&Path) -> T + Sync) -> [T; 2] {
    thread::scope(|scope| {
        let workers = dirs.each_ref().map(|dir| scope.spawn(|| work(dir)));
        workers.map(|worker| worker.join().unwrap())
    })
}

/// Whether a call succeeded. It may fail only with `refusal`.
#[track_caller]
pub(crate) fn succeeds<T>(result: io::Result<T>, refusal: ErrorKind) -> bool {
    match result {
        Ok(_) => true,
        Err(error) if error.kind() == refusal => false,
        Err(error) => panic!("{error}"),
    }
}

fn exists(path: &Path) -> bool {
    succeeds(fs::symlink_metadata(path), ErrorKind::NotFound)
}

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
fn a_file_that_another_mount_renames_keeps_its_number_and_its_pages_stay_coherent() {
    let shared = shared();
    let [here, there] = &shared.dirs;
    fs::write(here.join("0"), [0]).unwrap();
    let reader = File::open(here.join("0")).unwrap();
    let ino = reader.metadata().unwrap().ino();
    for n in 1..=10u8 {
        let name = n.to_string();
        fs::rename(there.join((n - 1).to_string()), there.join(&name)).unwrap();
        let mut byte = [0];
        reader.read_exact_at(&mut byte, 0).unwrap();
        if n % 2 == 0 {
            assert_eq!(fs::metadata(here.join(&name)).unwrap().ino(), ino);
        }
        let writer = File::options().write(true).open(here.join(&name)).unwrap();
        writer.write_all_at(&[n], 0).unwrap();
        reader.read_exact_at(&mut byte, 0).unwrap();
        assert_eq!((byte, writer.metadata().unwrap().ino()), ([n], ino));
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
    let (s3, bucket) = (S3::of(&shared.cluster, "user"), &shared.bucket);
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

/// The OM cannot predict which file a put replaces while others are in flight.
#[test]
fn concurrent_puts_of_a_key_that_mounts_cache_all_succeed() {
    let shared = shared();
    let s3 = S3::of(&shared.cluster, "user");
    let key = format!("/{}/dir/key", shared.bucket);
    let put = |size| assert_eq!(s3.call("PUT", &key, &vec![0; size]).status, 200);
    assert_eq!(
        on_both(&shared.dirs, |dir| exists(&dir.join("dir"))),
        [false; 2]
    );
    for round in 0..8 {
        thread::scope(|scope| {
            for size in round * 6..(round + 1) * 6 {
                scope.spawn(move || put(size));
            }
        });
        let size = s3.call("GET", &key, b"").body.len();
        assert_eq!(size / 6, round);
        let sizes = on_both(&shared.dirs, |dir| {
            fs::read(dir.join("dir/key")).unwrap().len()
        });
        assert_eq!(sizes, [size; 2]);
    }
}

#[test]
fn a_mount_inside_the_mount_survives_contention_also_in_another_namespace() {
    // Other tests' mounts are dropped from the namespace, which would keep them alive.
    const SCRIPT: &str = r#"
        findmnt -rn -t fuse.ozone -o TARGET | while read -r at; do
            case "$1 $2" in *"$at/"*) ;; *) umount -lic "$at" || true ;; esac
        done
        mount -t tmpfs none "$1/inner"; touch "$1/inner/kept"
        for n in 1 2 3; do
            test ! -e "$2/$n"; mkdir "$1/$n"; rmdir "$2/$n"; test ! -e "$1/$n"
            test -e "$1/inner/kept"
        done"#;
    let shared = shared();
    fs::create_dir(shared.dirs[1].join("inner")).unwrap();
    let [here, there] = shared.dirs.each_ref().map(|dir| dir.to_str().unwrap());
    run(
        Path::new("/"),
        "unshare",
        &["-m", "sh", "-ec", SCRIPT, "sh", here, there],
    );
}

#[test]
fn a_mount_alone_sends_no_single_changes_and_nothing_is_revoked() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let counts = || {
        let requests =
            ["Unlink", "SetAttr", "Create", "Lookup", "GetAttr"].map(|op| cluster.om_requests(op));
        let costs = ["om_trial_applies_total", "fs_dentry_cache_resets_total"]
            .map(|name| cluster.metric(name, &[]));
        [&requests[..], &costs].concat()
    };
    let mut attempt = 0;
    // A lease that expires under load costs requests, so one undisturbed attempt counts.
    wait_for(Duration::from_secs(120), || {
        cluster.await_delegation(&bucket);
        attempt += 1;
        let dir = bucket.join(attempt.to_string());
        fs::create_dir(&dir).unwrap();
        let before = counts();
        for n in 0..5 {
            let path = dir.join(n.to_string());
            fs::create_dir(&path).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
            fs::remove_dir(&path).unwrap();
            assert!(!exists(&path));
        }
        let sent: Vec<_> = counts()
            .iter()
            .zip(before)
            .map(|(now, before)| now - before)
            .collect();
        match sent == [0; 7] {
            true => Ok(()),
            false => Err(format!("{sent:?}")),
        }
    });
}
