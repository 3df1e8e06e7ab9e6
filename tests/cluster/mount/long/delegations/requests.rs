//! The long tests of [`crate::delegations::requests`].

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::SystemTime;

use ozone_tests::ClusterOptions;
use ozone_tests::s3::S3;

use crate::delegations::{Team, ensure, fsync, names};

const FILES_PER_DIRECTORY: u64 = 100;
const DIRECTORIES: u64 = 6;

/// The calls of `tar x`. Runs `disturb` in the middle of every other directory.
fn unpack(top: &Path, prefix: &str, directories: Range<u64>, disturb: &dyn Fn()) {
    for dir in directories {
        fs::create_dir_all(top.join(dir.to_string())).unwrap();
        for n in 0..FILES_PER_DIRECTORY {
            let mut file = File::create_new(top.join(format!("{dir}/{prefix}-{n}"))).unwrap();
            file.write_all(&[7; 500]).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            file.set_permissions(Permissions::from_mode(0o640)).unwrap();
            drop(file);
            if dir % 2 == 0 && n == FILES_PER_DIRECTORY / 2 {
                disturb();
            }
        }
    }
    fsync(top);
}

/// Counts the requests of all clients, except heartbeats, whose number depends on the time.
fn count_requests(team: &Team, work: impl FnOnce()) -> u64 {
    let requests = || team.requests(|op| !["RenewLeases", "KeepAlive"].contains(&op));
    let before = requests();
    work();
    requests() - before
}

fn needs_few_requests(
    team: &Team,
    what: &str,
    directories: u64,
    work: impl FnOnce(),
) -> Result<(), String> {
    let (sent, files) = (
        count_requests(team, work),
        directories * FILES_PER_DIRECTORY,
    );
    println!("{what}: {sent} requests for {files} files");
    assert!(sent > 0, "requests are not counted");
    ensure(sent * 10 < files, &format!("{what}: {sent} requests"))
}

#[test]
fn a_mount_keeps_buffering_beside_other_clients() {
    let team = Team::start(ClusterOptions::default());
    let s3 = S3::of(&team.cluster, "root");
    let existing = |dir| team.neighbour.join(format!("existing/{dir}"));
    (0..DIRECTORIES).for_each(|dir| fs::create_dir_all(existing(dir)).unwrap());
    fs::create_dir(team.neighbour.join("notes")).unwrap();
    let save = |_: &str| fs::write(team.neighbour.join("notes/note"), "text").unwrap();
    let put_and_list = |_: &str| {
        assert_eq!(s3.call("PUT", "/bucket/keys/key", b"text").status, 200);
        let listing = s3.call_with_query("GET", ("/bucket", &[("prefix", "keys/")]), b"");
        assert_eq!(listing.element("Key"), "keys/key");
    };
    let beside = |what: &str, disturb: &dyn Fn(&str)| {
        team.retry(|name| {
            disturb(name);
            needs_few_requests(&team, what, DIRECTORIES, || {
                unpack(&team.holder.join(name), name, 0..DIRECTORIES, &|| {
                    disturb(name)
                })
            })
        });
    };
    beside("a mount that saves", &save);
    beside("an S3 client", &put_and_list);
    team.retry(|name| {
        let watch = || drop(fs::metadata(team.neighbour.join(name).join("0/absent")));
        let work = |directories| unpack(&team.holder.join(name), name, directories, &watch);
        // The watcher declines its directory for a second. A fast machine writes the second half of it meanwhile, and each of the
        // four calls for a file may then be a request.
        let sent = count_requests(&team, || work(0..1));
        let is_few = sent < 4 * FILES_PER_DIRECTORY / 2;
        ensure(is_few, &format!("the watched directory: {sent} requests"))?;
        needs_few_requests(&team, "a mount that watches", DIRECTORIES - 1, || {
            work(1..DIRECTORIES)
        })
    });
    team.retry(|name| {
        // The neighbour caches the directories, and no delegation of an earlier attempt is left.
        let count = || {
            (0..DIRECTORIES)
                .map(|dir| names(&existing(dir)).len() as u64)
                .sum::<u64>()
        };
        let before = count();
        let result = needs_few_requests(&team, "existing directories", DIRECTORIES, || {
            unpack(&team.holder.join("existing"), name, 0..DIRECTORIES, &|| {
                save(name)
            });
        });
        assert_eq!(count() - before, DIRECTORIES * FILES_PER_DIRECTORY);
        // Beyond the entries that come with a delegation, each new name would cost the next attempt a lookup.
        result.inspect_err(|_| {
            for dir in (0..DIRECTORIES).map(|dir| team.holder.join(format!("existing/{dir}"))) {
                names(&dir)
                    .iter()
                    .for_each(|name| fs::remove_file(dir.join(name)).unwrap());
            }
        })
    });
}

#[test]
fn two_mounts_that_unpack_into_the_same_directories_see_all_files() {
    let team = Team::shared();
    let tops = [("a", &team.holder), ("b", &team.neighbour)];
    std::thread::scope(|scope| {
        for (prefix, top) in tops {
            scope.spawn(move || unpack(top, prefix, 0..1, &|| ()));
        }
    });
    for (_, top) in tops {
        let files = names(&top.join("0"));
        assert_eq!(files.len() as u64, 2 * FILES_PER_DIRECTORY);
        for name in files {
            let found = fs::metadata(top.join("0").join(name)).unwrap();
            assert_eq!(
                (found.len(), found.permissions().mode() & 0o777),
                (500, 0o640)
            );
            assert_eq!(found.modified().unwrap(), SystemTime::UNIX_EPOCH);
        }
    }
}

#[test]
fn eight_mounts_buffer_in_directories_of_their_own() {
    let team = Team::start(ClusterOptions::default());
    let mounts = [(); 6].map(|()| team.cluster.mount_again());
    let buckets = mounts
        .iter()
        .map(|mount| mount.path().join(&team.bucket))
        .chain([team.holder.clone(), team.neighbour.clone()]);
    let homes: Vec<_> = buckets
        .enumerate()
        .map(|(n, bucket)| bucket.join(n.to_string()))
        .collect();
    homes.iter().for_each(|home| team.hold(home));
    team.retry(|name| {
        needs_few_requests(&team, "eight mounts", 16, || {
            std::thread::scope(|scope| {
                for home in &homes {
                    scope.spawn(move || unpack(&home.join(name), name, 0..2, &|| ()));
                }
            });
        })
    });
}
