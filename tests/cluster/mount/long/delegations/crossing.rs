//! The long tests of [`crate::delegations::crossing`].

use std::fs::{self};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ozone_tests::content::{number, rng};
use ozone_tests::layout::link_count;
use ozone_tests::tree::{Change, compare};
use rand::RngExt;

use crate::delegations::{Team, ensure, fsync, names};
use crate::shared_names::{on_both, succeeds};

const HOMES: [&str; 2] = ["first", "second"];

#[test]
fn two_mounts_take_each_buffered_job_exactly_once() {
    const JOBS: usize = 20;
    let team = Team::shared();
    for _ in 0..number("ROUNDS", 2) {
        team.retry(|top| {
            let homes = [
                team.holder.join(top).join(HOMES[0]),
                team.neighbour.join(top).join(HOMES[1]),
            ];
            homes.iter().for_each(|home| team.hold(home));
            on_both(&homes, fsync);
            team.buffer(|| {
                on_both(&homes, |home| {
                    fs::create_dir(home.join("queue")).unwrap();
                    fs::create_dir(home.join("done")).unwrap();
                    (0..JOBS)
                        .for_each(|n| fs::write(home.join(format!("queue/{n}")), "job").unwrap());
                });
            })?;
            let recalls = team.recalls();
            let [first, second] = on_both(&homes, |home| {
                // Each worker begins with its own queue, so that both have a claim buffered when the recalls cross.
                let mut queues = HOMES;
                queues.sort_by_key(|queue| !home.ends_with(queue));
                let mut taken = Vec::new();
                for (n, queue) in (0..JOBS).flat_map(|n| queues.map(|queue| (n, queue))) {
                    let (job, name) = (
                        home.with_file_name(queue).join(format!("queue/{n}")),
                        format!("{queue}-{n}"),
                    );
                    if succeeds(
                        fs::rename(job, home.join("done").join(&name)),
                        ErrorKind::NotFound,
                    ) {
                        taken.push(name);
                    }
                }
                fsync(&home.join("done"));
                taken.sort();
                taken
            });
            assert_eq!(
                first.len() + second.len(),
                2 * JOBS,
                "{first:?} and {second:?}"
            );
            assert_eq!(
                names(&homes[1].with_file_name(HOMES[0]).join("done")),
                first
            );
            assert_eq!(
                names(&homes[0].with_file_name(HOMES[1]).join("done")),
                second
            );
            ensure(
                team.recalls() >= recalls + 2,
                "the queues were not recalled",
            )
        });
    }
}

fn outcome<T>(result: io::Result<T>) -> Result<T, Option<i32>> {
    result.map_err(|error| error.raw_os_error())
}

fn attributes(path: &Path) -> Result<(u32, u64, Option<u64>), Option<i32>> {
    let found = outcome(fs::symlink_metadata(path))?;
    Ok((
        found.mode(),
        link_count(found.nlink()),
        found.is_file().then_some(found.len()),
    ))
}

#[test]
fn random_changes_of_two_holders_match_a_local_directory() {
    let team = Team::shared();
    let (buckets, local) = (
        [&team.holder, &team.neighbour],
        team.cluster.scratch().join("local"),
    );
    HOMES
        .iter()
        .for_each(|home| fs::create_dir_all(local.join(home)).unwrap());
    let (mut rng, before) = (rng(), team.recalls());
    for step in 0..number("STEPS", 600) {
        if step % 300 == 0 {
            std::iter::zip(buckets, HOMES).for_each(|(bucket, home)| team.hold(&bucket.join(home)));
        }
        let (mut change, mount) = (Change::random(&mut rng), rng.random_range(0..2));
        for (path, rarity) in [(&mut change.path, 100), (&mut change.other, 4)] {
            *path = Path::new(HOMES[mount ^ usize::from(rng.random_ratio(1, rarity))]).join(&*path);
        }
        let what = format!(
            "step {step}, mount {mount}: {} {:?} {:?}",
            change.kind, change.path, change.other
        );
        let expected = outcome(change.apply(&local));
        assert_eq!(outcome(change.apply(buckets[mount])), expected, "{what}");
        if expected.is_ok() && rng.random_ratio(1, 5) {
            for path in [&change.other, &change.path] {
                assert_eq!(
                    attributes(&buckets[1 - mount].join(path)),
                    attributes(&local.join(path)),
                    "{what}"
                );
            }
        }
    }
    let recalls = team.recalls() - before;
    println!("{recalls} directories recalled");
    assert!(recalls > 0, "no change has crossed a delegation");
    buckets
        .iter()
        .for_each(|bucket| compare(&local, bucket, "at the end"));
}
