//! The row delegations of files with several names.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use ozone_tests::layout::has_object_stores;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;

use super::{TIMEOUT, Team, ensure, fsync, names};

fn mode_and_links(path: &Path) -> (u32, u64) {
    let found = fs::metadata(path).unwrap();
    (found.mode() & 0o777, found.nlink())
}

/// Links `count` new files of `top/first` into `top/second`, and takes both directories from the holder.
fn link_files(team: &Team, top: &str, count: usize) {
    let here = team.holder.join(top);
    team.hold(&here.join("first"));
    for n in 0..count {
        fs::write(here.join(format!("first/{n}")), n.to_string()).unwrap();
    }
    run(&here, "cp", &["-al", "first", "second"]);
    // Unlike the neighbour, this client caches nothing.
    team.cluster.sh(&format!("key list {} --all", team.bucket));
}

#[test]
fn trees_of_existing_links_are_copied_and_removed_in_batches() {
    if has_object_stores() {
        return;
    }
    let team = Team::shared();
    team.retry(|top| {
        link_files(&team, top, 300);
        let (here, there) = (team.holder.join(top), team.neighbour.join(top));
        let sent = || team.requests(|op| ["Batch", "Link", "Unlink"].contains(&op));
        let before = sent();
        run(&here, "cp", &["-al", "second", "third"]);
        run(&here, "rm", &["-r", "first"]);
        let count = sent() - before;
        assert_eq!(names(&there), ["second", "third"]);
        for n in 0..300 {
            let path = there.join(format!("third/{n}"));
            assert_eq!(mode_and_links(&path).1, 2, "{n}");
        }
        assert_eq!(fs::read(there.join("second/7")).unwrap(), b"7");
        ensure(count <= 60, &format!("{count} requests"))
    });
}

#[test]
fn another_name_shows_the_buffered_changes_of_a_linked_file() {
    if has_object_stores() {
        return;
    }
    let team = Team::shared();
    team.retry(|top| {
        link_files(&team, top, 3);
        let here = |path: &str| team.holder.join(top).join(path);
        let there = |path: &str| team.neighbour.join(top).join(path);
        let chmod = |path: &str, mode| {
            fs::set_permissions(here(path), Permissions::from_mode(mode)).unwrap();
        };
        team.hold(&here("second"));
        chmod("second/0", 0o600);
        fsync(&here("second"));
        team.buffer(|| {
            fs::hard_link(here("second/0"), here("second/new")).unwrap();
            chmod("second/0", 0o601);
            fs::remove_file(here("second/1")).unwrap();
        })?;
        assert_eq!(mode_and_links(&there("first/0")), (0o601, 3));
        assert_eq!(mode_and_links(&there("first/1")).1, 1);

        // The neighbour caches the file now, although the holder has all directories in which it has made a name.
        chmod("second/new", 0o602);
        assert_eq!(mode_and_links(&there("first/0")), (0o602, 3));

        // The last close ends a delegation without a recall.
        let releases = || team.requests(|op| op == "Release");
        let before = releases();
        drop(File::options().write(true).open(here("second/2")).unwrap());
        wait_for(TIMEOUT, || ensure(releases() > before, "no release"));
        chmod("second/2", 0o603);
        assert_eq!(mode_and_links(&there("first/2")), (0o603, 2));
        Ok(())
    });
}
