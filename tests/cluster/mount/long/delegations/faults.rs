//! Holders that are paused or killed.

use std::fs::{self, File};

use ozone_tests::ClusterOptions;
use ozone_tests::cluster::{EVICTION_TIMEOUT, Paused};
use ozone_tests::content::{number, rng};
use ozone_tests::tree::compare;
use rand::RngExt;

use crate::delegations::{Team, ensure, fsync, names};

fn start() -> Team {
    Team::start(ClusterOptions::default().evicting_after(EVICTION_TIMEOUT))
}

#[test]
fn the_late_changes_of_an_evicted_holder_recall_the_directory_from_the_next_holder() {
    let team = start();
    team.retry(|top| {
        let (here, there) = (team.holder.join(top), team.neighbour.join(top));
        team.hold(&here);
        let dir = File::open(&here).unwrap();
        dir.sync_all().unwrap();
        team.buffer(|| {
            fs::create_dir(here.join("free")).unwrap();
            fs::write(here.join("free/file"), "late").unwrap();
            fs::write(here.join("taken"), "lost").unwrap();
        })?;
        let paused = Paused::new(team.mount.pid());
        ensure(
            names(&there).is_empty(),
            "the queue was sent before the pause",
        )?;
        team.hold(&there);
        fsync(&there);
        team.buffer(|| fs::write(there.join("taken"), "kept").unwrap())?;
        drop(paused);
        assert!(dir.sync_all().is_err(), "the loss is not reported");
        let found = names(&there);
        assert!(found[0].starts_with(".taken.recovered-"), "{found:?}");
        assert_eq!(found[1..], ["free", "taken"]);
        assert_eq!(names(&here), found);
        let read = |name| fs::read_to_string(there.join(name)).unwrap();
        assert_eq!(read("taken"), "kept");
        assert_eq!([read("free/file"), read(&found[0])], ["late", "lost"]);
        fs::write(here.join("free/next"), "next").unwrap();
        assert_eq!(read("free/next"), "next");
        compare(&here, &there, "after the pause");
        Ok(())
    });
}

#[test]
fn each_handle_of_a_mounted_directory_reports_a_create_that_was_lost_there_once() {
    let team = start();
    team.retry(|top| {
        let there = team.neighbour.join(top);
        fs::create_dir(&there).unwrap();
        let mount = team
            .cluster
            .mount_again_with(&format!("subdir={}/{top}", team.bucket));
        team.hold(mount.path());
        fsync(mount.path());
        let handles = [(); 2].map(|()| File::open(mount.path()).unwrap());
        team.buffer(|| fs::create_dir(mount.path().join("taken")).unwrap())?;
        let paused = Paused::new(mount.pid());
        let taken = File::create_new(there.join("taken")).and_then(|file| file.sync_all());
        drop(paused);
        ensure(taken.is_ok(), "the queue was sent before the pause")?;
        for root in handles {
            assert!(root.sync_all().is_err(), "the loss is not reported");
            root.sync_all().expect("a loss is reported once");
        }
        Ok(())
    });
}

/// The directory of file `n`. The neighbour reads `watched`, and keeps changing `shared`.
fn directory_of(n: usize) -> &'static str {
    match n % 10 {
        2 | 6 => "watched",
        9 => "shared",
        _ => "private",
    }
}

#[test]
fn a_crash_keeps_the_order_of_changes_across_directories_and_all_that_another_mount_has_seen() {
    let (mut team, mut rng) = (start(), rng());
    for round in 0..number("ROUNDS", 2) {
        let (here, there) = (
            team.holder.join(round.to_string()),
            team.neighbour.join(round.to_string()),
        );
        fs::create_dir_all(there.join("shared")).unwrap();
        team.hold(&here.join("private"));
        team.hold(&here.join("watched"));
        let path = |n| format!("{}/{n}", directory_of(n));
        // The first round ends with a synchronous create that follows buffered ones.
        let (files, mut seen) = (
            if round == 0 {
                40
            } else {
                rng.random_range(30..60)
            },
            0,
        );
        for n in 0..files {
            if directory_of(n) == "shared" {
                fs::create_dir(there.join(format!("shared/other-{n}"))).unwrap();
            }
            fs::write(here.join(path(n)), path(n)).unwrap();
            if n % 20 == 6 {
                assert!(there.join(path(n)).exists());
                seen = n + 1;
            }
        }
        assert!(team.recalls() > 0);
        team.mount.kill9();
        if round % 2 == 1 {
            team.cluster.kill9();
            team.cluster.restart();
        }
        let kept: Vec<_> = (0..files)
            .filter(|n| there.join(path(*n)).exists())
            .collect();
        println!("round {round}: {} of {files} files are there", kept.len());
        assert!(
            kept.len() >= seen && kept.iter().copied().eq(0..kept.len()),
            "{seen} were seen: {kept:?}"
        );
        // The crash may come between the last create and its content.
        for n in 0..seen.max(kept.len() - 1) {
            assert_eq!(fs::read_to_string(there.join(path(n))).unwrap(), path(n));
        }
        team.mount = team.cluster.mount_again();
        team.holder = team.mount.path().join(&team.bucket);
    }
}
