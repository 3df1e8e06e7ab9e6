//! The OMs stay equal under random operations and changes of leader. `STEPS` sets the number of operations.

use std::process::Child;
use std::{fs, io};

use ozone_tests::Daemon;
use ozone_tests::content::{number, rng};
use ozone_tests::tree::{Change, compare};
use ozone_tests::wait::wait_for;
use rand::RngExt;

use crate::three_oms::{TIMEOUT, start};

/// Number of comparisons in a run. Each follows the death of the leader.
const ROUNDS: usize = 4;
/// Maximum number of operations between two comparisons. They make fewer than 10,000 log entries.
const MAX_ROUND: usize = 10_000;

/// A child process that does not outlive its test.
pub(super) struct KillOnDrop(pub(super) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a random shell command. Many fail, which is a result of apply too.
fn shell_command(rng: &mut impl RngExt, file: &str) -> String {
    let (n, other) = (rng.random_range(0..4), rng.random_range(0..4));
    let bucket = format!("vol/bucket{}", rng.random_range(0..2));
    match rng.random_range(0..10) {
        0 => format!("sh bucket create {bucket} --layout OBJECT_STORE"),
        1 => format!("sh bucket create {bucket}"),
        2 => format!("sh bucket delete {bucket}"),
        3 | 4 => format!("sh key put {bucket}/d/k{n} {file}"),
        5 => format!("sh key rename {bucket} d/k{n} d/k{other}"),
        6 => format!("sh key delete {bucket}/d/k{n}"),
        7 => format!("sh snapshot create vol/tree snap{n}"),
        8 => format!("sh snapshot delete vol/tree snap{n}"),
        _ => format!("s3 getsecret -u user{n}"),
    }
}

#[test]
fn the_checksums_stay_equal_through_random_operations_and_failovers() {
    let quick = [
        ("ozone.block.deleting.service.interval", "1s"),
        ("ozone.snapshot.deleting.service.interval", "1s"),
        ("ozone.om.freed.block.grace", "1s"),
        ("ozone.om.ratis.log.purge.gap", "300"),
    ];
    let mut cluster = start(&quick, 3);
    // Each operation is a command of its own.
    cluster.spawn_with(Daemon::Mount, &["-o", "sync"]);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
    let (tree, local) = (cluster.bucket("vol", "tree"), cluster.dir().join("local"));
    fs::create_dir(&local).unwrap();
    let file = cluster.site_file().display().to_string();
    let (mut rng, steps) = (rng(), number("STEPS", 2000));
    let round = MAX_ROUND.min(steps / ROUNDS);
    let (locks, mut _held, mut down) = (cluster.bucket("vol", "locks"), None, None);
    for step in 1..=steps {
        let change = Change::random(&mut rng);
        let errno = |result: io::Result<()>| result.err().map(|error| error.raw_os_error());
        assert_eq!(
            errno(change.apply(&tree)),
            errno(change.apply(&local)),
            "step {step}"
        );
        if step % 25 == 0 {
            // The lock ends when the next one replaces it.
            let locked = fs::File::create(locks.join(format!("{}", step % 3))).unwrap();
            locked.lock_shared().unwrap();
            _held = Some(locked);
            cluster.ozone(
                &shell_command(&mut rng, &file)
                    .split(' ')
                    .collect::<Vec<_>>(),
            );
        }
        if step % round == round / 2 {
            let leader = Daemon::OmNode(cluster.om_leader());
            cluster.kill9(*down.insert(leader));
        }
        if let Some(om) = down.take_if(|_| step % round == 0) {
            cluster.start_one(om);
            let report = cluster.assert_equal_oms();
            println!(
                "step {step}, index {}: {}",
                report["appliedIndex"], report["members"]
            );
        }
    }
    compare(&local, &tree, "at the end");
}
