//! A mount returns the leases that it no longer uses, and keeps the pages that have not changed.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use ozone_tests::cluster::{SecondMount, cluster_dir};
use ozone_tests::wait::{outlast, wait_for};
use ozone_tests::{Cluster, Daemon, DaemonOptions, Daemons, content, metrics};

use crate::locks::program::Program;

const TIMEOUT: Duration = Duration::from_secs(120);
const FILES: usize = 60;
/// Also the names of their volumes.
const LAYOUTS: [&str; 2] = ["fso", "obs"];
/// Far longer than the poll of a mount that is awake, and shorter than that of a resting one.
const HELD_POLL: Duration = Duration::from_secs(5);

/// Returns the number of the mount's grants.
fn leases(daemons: &Daemons) -> usize {
    let frame = daemons.succeed(&["top", "-n", "1", "-d", "1s", "--json"]);
    let (_, rest) = frame.split_once("\"leases\":").expect(&frame);
    let mut numbers = rest.trim_start().split(|it: char| !it.is_ascii_digit());
    numbers.next().unwrap().parse().unwrap()
}

/// Creates `layout/bucket` with that layout, and returns its path in the mount.
fn bucket(daemons: &Daemons, layout: &str) -> PathBuf {
    let name = format!("{layout}/bucket");
    daemons.succeed(&["sh", "volume", "create", layout]);
    daemons.succeed(&["sh", "bucket", "create", "--layout", layout, &name]);
    daemons.mountpoint().join(name)
}

/// Like [`bucket`], for a shared cluster. Returns `volume/bucket`.
fn shared_bucket(cluster: &Cluster, layout: &str) -> String {
    let volume = cluster.unique(layout);
    cluster.sh(&format!("volume create {volume}"));
    cluster.sh(&format!("bucket create --layout {layout} {volume}/bucket"));
    format!("{volume}/bucket")
}

fn put(daemons: &Daemons, key: &str, bytes: &[u8]) {
    let source = daemons.dir().join("source");
    fs::write(&source, bytes).unwrap();
    daemons.succeed(&["sh", "key", "put", key, source.to_str().unwrap()]);
}

#[test]
fn a_former_reader_returns_a_changing_directory_and_still_sees_its_changes() {
    let daemons = Daemons::start(DaemonOptions::single_replica());
    for volume in LAYOUTS {
        let dir = bucket(&daemons, volume).join("dir");
        fs::create_dir(&dir).unwrap();
        (0..FILES).for_each(|n| fs::write(dir.join(n.to_string()), "old").unwrap());
        let mut added = 0;
        let mut add = || {
            added += 1;
            put(&daemons, &format!("{volume}/bucket/dir/new{added}"), b"new");
        };
        wait_for(TIMEOUT, || {
            add();
            (0..FILES).for_each(|n| drop(fs::read(dir.join(n.to_string())).unwrap()));
            let count = leases(&daemons);
            (count >= FILES)
                .then_some(())
                .ok_or(format!("only {count} leases"))
        });
        wait_for(TIMEOUT, || {
            add();
            let count = leases(&daemons);
            (count < FILES / 2)
                .then_some(())
                .ok_or(format!("still {count} leases"))
        });
        add();
        put(&daemons, &format!("{volume}/bucket/dir/0"), b"changed");
        daemons.succeed(&["sh", "key", "delete", &format!("{volume}/bucket/dir/1")]);
        assert_eq!(fs::read(dir.join("0")).unwrap(), b"changed");
        assert!(!dir.join("1").exists() && dir.join(format!("new{added}")).exists());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), FILES + added - 1);
        fs::remove_dir_all(&dir).unwrap();
        wait_for(TIMEOUT, || match leases(&daemons) {
            count if count < FILES / 2 => Ok(()),
            count => Err(format!("{count} leases after the removal")),
        });
    }
}

#[test]
fn a_directory_that_is_returned_right_after_a_listing_shows_each_later_change() {
    let cluster = Cluster::shared();
    let writer = cluster.mount_again();
    for layout in LAYOUTS {
        let bucket = shared_bucket(&cluster, layout);
        let here = cluster.mountpoint().join(&bucket).join("dir");
        let there = writer.path().join(&bucket).join("dir");
        fs::create_dir(&there).unwrap();
        let names = ["grown", "kept", "removed", "replaced"];
        for name in names {
            fs::write(there.join(name), "old").unwrap();
        }
        assert_eq!(fs::read_dir(&here).unwrap().count(), names.len());
        let size = |name| fs::metadata(here.join(name)).ok().map(|it| it.len());
        assert_eq!(names.map(size), [Some(3); 4]);

        (0..8).for_each(|n| fs::create_dir(there.join(n.to_string())).unwrap());
        fs::write(there.join("grown"), "longer").unwrap();
        fs::remove_file(there.join("removed")).unwrap();
        fs::write(there.join("new"), "fresh").unwrap();
        fs::rename(there.join("new"), there.join("replaced")).unwrap();
        assert_eq!(names.map(size), [Some(6), Some(3), None, Some(5)]);
    }
}

/// Returns when the OM has answered the poll of a resting mount. Any other mount renews four times a second.
fn await_resting_poll(daemons: &Daemons) {
    let (port, op) = (
        daemons.http_port(Daemon::Om),
        ["op=\"RenewLeases\"".to_owned()],
    );
    let renewals = || metrics::sum(port, "om_requests_total", &op);
    let mut last = (renewals(), Instant::now());
    wait_for(TIMEOUT, || {
        let count = renewals();
        let was_held = count != last.0
            && std::mem::replace(&mut last, (count, Instant::now()))
                .1
                .elapsed()
                > HELD_POLL;
        was_held
            .then_some(())
            .ok_or("the mount is awake".to_owned())
    });
}

#[test]
fn a_mount_shows_the_changes_that_it_has_heard_of_during_its_rest() {
    let daemons = Daemons::start(DaemonOptions::single_replica());
    let buckets = LAYOUTS.map(|volume| bucket(&daemons, volume));
    let assert_shows = |name: &str, expected: &[&str]| {
        for dir in buckets.iter().map(|it| it.join(name)) {
            let files = fs::read_dir(&dir).unwrap().map(|it| it.unwrap().path());
            let mut contents = Vec::from_iter(files.map(|it| fs::read_to_string(it).unwrap()));
            contents.sort();
            assert_eq!(contents, expected, "{dir:?}");
        }
    };
    let put_in_both = |key: &str, text: &str| {
        for volume in LAYOUTS {
            put(&daemons, &format!("{volume}/bucket/{key}"), text.as_bytes());
        }
    };
    for key in ["grown/kept", "changed/removed", "changed/replaced"] {
        put_in_both(key, "old");
    }
    for _ in 0..2 {
        assert_shows("changed", &["old", "old"]);
        assert_shows("grown", &["old"]);
    }
    await_resting_poll(&daemons);
    put_in_both("grown/added", "new");
    put_in_both("changed/replaced", "new");
    for volume in LAYOUTS {
        let key = format!("{volume}/bucket/changed/removed");
        daemons.succeed(&["sh", "key", "delete", &key]);
    }
    await_resting_poll(&daemons);
    // Also after the mount has got its lease back.
    outlast(HELD_POLL / 2, || {
        assert_shows("changed", &["new"]);
        assert_shows("grown", &["new", "old"]);
    });
    let port = daemons.http_port(Daemon::Om);
    assert_eq!(metrics::sum(port, "om_cache_resets_total", &[]), 0);
}

#[test]
fn a_create_of_another_mount_drops_no_page_of_a_closed_file() {
    let cluster = Cluster::shared();
    let neighbour = cluster.mount_again();
    let (port, source) = (cluster.om_http(), cluster.scratch().join("source"));
    fs::write(&source, content::bytes(1, 4 << 20)).unwrap();
    for layout in LAYOUTS {
        let bucket = shared_bucket(&cluster, layout);
        let here = cluster.mountpoint().join(&bucket);
        cluster.sh(&format!("key put {bucket}/data {}", source.display()));
        let fetched = || {
            let before = metrics::served_bytes(port);
            assert_eq!(fs::read(here.join("data")).unwrap().len(), 4 << 20);
            metrics::served_bytes(port) - before
        };
        // A full machine evicts pages.
        wait_for(TIMEOUT, || {
            fetched();
            let name = fs::read_dir(&here).unwrap().count().to_string();
            fs::File::create(neighbour.path().join(format!("{bucket}/{name}"))).unwrap();
            assert!(here.join(name).exists());
            match fetched() {
                0 => Ok(()),
                bytes => Err(format!("{bytes} bytes were fetched again")),
            }
        });
    }
}

#[test]
fn a_new_leader_costs_only_the_pages_of_the_open_files_that_have_changed() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let bucket = daemons.bucket("vol", "bucket");
    put(&daemons, "vol/bucket/large", &content::bytes(1, 4 << 20));
    put(&daemons, "vol/bucket/small", b"old");
    let [large, small] =
        ["large", "small"].map(|name| Program::start(&bucket.join(name), "start(os.O_RDONLY)"));
    let port = daemons.http_port(Daemon::Datanode(1));
    let fetched = || {
        let before = metrics::served_bytes(port);
        assert_eq!(
            large.eval("len(os.pread(fd, 4 << 20, 0))"),
            (4 << 20).to_string()
        );
        metrics::served_bytes(port) - before
    };
    assert!(fetched() >= 4 << 20);
    // A slow machine can miss the deadline of the check, and a full one evicts pages.
    wait_for(TIMEOUT, || {
        daemons.kill9(Daemon::Om);
        daemons.start_one(Daemon::Om);
        // A change waits for the mount's cache reset.
        let name = format!("after{}", fs::read_dir(&bucket).unwrap().count());
        put(&daemons, &format!("vol/bucket/{name}"), b"");
        assert!(bucket.join(name).exists());
        match fetched() {
            0 => Ok(()),
            bytes => Err(format!("{bytes} bytes were fetched again")),
        }
    });

    assert_eq!(small.eval("read()"), "old");
    let om = daemons.property("ozone.om.address").to_owned();
    let dir = cluster_dir("writer");
    let writer = SecondMount::start(&om, dir, "");
    daemons.signal(Daemon::Mount, Signal::SIGSTOP);
    let path = writer.path().join("vol/bucket/small");
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(b"new", 0).unwrap();
    file.sync_all().unwrap();
    drop(file);
    daemons.kill9(Daemon::Om);
    daemons.start_one(Daemon::Om);
    daemons.signal(Daemon::Mount, Signal::SIGCONT);
    wait_for(TIMEOUT, || match &*small.eval("read()") {
        "new" => Ok(()),
        old => Err(format!("the mount still reads {old}")),
    });
}
