//! A mount returns the leases that it no longer uses, and keeps the pages that have not changed.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::cluster::{SecondMount, cluster_dir};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, Daemon, DaemonOptions, Daemons, content, metrics};

use crate::locks::program::Program;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// Also the names of their volumes.
pub(crate) const LAYOUTS: [&str; 2] = ["fso", "obs"];

/// Creates `layout/bucket` with that layout, and returns its path in the mount.
pub(crate) fn bucket(daemons: &Daemons, layout: &str) -> PathBuf {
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

pub(crate) fn put(daemons: &Daemons, key: &str, bytes: &[u8]) {
    let source = daemons.dir().join("source");
    fs::write(&source, bytes).unwrap();
    daemons.succeed(&["sh", "key", "put", key, source.to_str().unwrap()]);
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
