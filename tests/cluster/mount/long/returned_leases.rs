//! The long tests of [`crate::returned_leases`].

use std::fs;
use std::time::{Duration, Instant};

use ozone_tests::wait::{outlast, wait_for};
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};

use crate::returned_leases::{LAYOUTS, TIMEOUT, bucket, put};
const FILES: usize = 60;
/// Far longer than the poll of a mount that is awake, and shorter than that of a resting one.
const HELD_POLL: Duration = Duration::from_secs(5);

/// Returns the number of the mount's grants.
fn leases(daemons: &Daemons) -> usize {
    let frame = daemons.succeed(&["top", "-n", "1", "-d", "1s", "--json"]);
    let (_, rest) = frame.split_once("\"leases\":").expect(&frame);
    let mut numbers = rest.trim_start().split(|it: char| !it.is_ascii_digit());
    numbers.next().unwrap().parse().unwrap()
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
