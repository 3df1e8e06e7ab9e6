//! The long tests of [`crate::finished`].

use std::fs::{self};

use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::finished::{TIMEOUT, write_and_sync, writes};

#[test]
fn kills_of_the_leader_neither_lose_nor_repeat_an_announcement() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    cluster.start_one(Daemon::Mount);
    let (dir, mut expected) = (cluster.bucket("vol", "bucket"), Vec::new());
    for round in 0..2 {
        let leader = Daemon::OmNode(cluster.om_leader());
        let name = |kind: &str| format!("{kind}{round}");
        let open = write_and_sync(dir.join(name("open")));
        drop(write_and_sync(dir.join(name("closed"))));
        fs::write(dir.join(name("queued")), "queued").unwrap();
        cluster.kill9(leader);
        drop(open);
        cluster.start_one(leader);
        expected.extend(["open", "closed", "queued"].map(|kind| format!("{} 6", name(kind))));
    }
    expected.sort_unstable();
    wait_for(TIMEOUT, || {
        let mut found = writes(
            &cluster.succeed(&["history", "--json", "/vol/bucket"]),
            &["size"],
        );
        found.sort_unstable();
        (found == expected)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
    cluster.assert_equal_oms();
}
