//! `ozone history --follow` through changes of the leader.

use ozone_tests::Daemon;
use ozone_tests::follower::{Follower, paths};

use crate::three_oms::start;

#[test]
fn a_follower_prints_each_entry_once_through_kills_of_the_leader() {
    let mut cluster = start(&[], 3);
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
    let follower = Follower::spawn(cluster.command(&["history", "/vol/bucket"]));
    let written = ["a", "b", "c"].map(|name| format!("/vol/bucket/{name}"));
    for (round, path) in written.iter().enumerate() {
        let leader = (round > 0).then(|| Daemon::OmNode(cluster.om_leader()));
        leader.into_iter().for_each(|it| cluster.kill9(it));
        cluster.succeed(&["sh", "key", "put", path, "/etc/passwd"]);
        let all = follower.await_write(path);
        assert_eq!(paths(&all, "write"), written[..=round]);
        assert!(all.iter().all(|it| it["operation"] != "gap"), "{all:?}");
        leader.into_iter().for_each(|it| cluster.start_one(it));
    }
}
