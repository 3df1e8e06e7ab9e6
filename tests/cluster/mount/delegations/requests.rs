//! Unpacking needs under one request for ten files, whatever other clients do elsewhere in the bucket.

use std::fs::{self};

use super::{Team, ensure, names};

#[test]
fn a_series_of_existing_directories_is_prefetched_and_stays_coherent() {
    const SIBLINGS: u64 = 24;
    const FILES: u64 = 6;
    let team = Team::shared();
    team.retry(|name| {
        let [here, there] = [&team.holder, &team.neighbour].map(|bucket| bucket.join(name));
        fs::create_dir(&there).unwrap();
        // Without new content, the other mount would not get the directory for a second.
        (0..FILES).for_each(|n| fs::write(there.join(format!("f{n}")), [0; 500]).unwrap());
        (0..=SIBLINGS).for_each(|dir| fs::create_dir(there.join(dir.to_string())).unwrap());
        assert_eq!(names(&here).len() as u64, FILES + SIBLINGS + 1);
        // The neighbour declines the directory while its kernel has valid names of it.
        team.hold(&here);
        let before = team.requests(|op| op == "Lookup");
        (0..SIBLINGS).for_each(|dir| fs::write(here.join(format!("{dir}/file")), name).unwrap());
        let lookups = team.requests(|op| op == "Lookup") - before;
        for dir in 0..SIBLINGS {
            assert_eq!(names(&there.join(dir.to_string())), ["file"]);
        }
        let untouched = SIBLINGS.to_string();
        fs::write(there.join(&untouched).join("late"), "").unwrap();
        assert_eq!(names(&here.join(&untouched)), ["late"]);
        ensure(lookups < SIBLINGS, &format!("{lookups} lookups"))
    });
}
