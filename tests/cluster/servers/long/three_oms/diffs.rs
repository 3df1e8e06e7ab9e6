//! Snapshot diffs across the death of the leader.

use ozone_tests::webhdfs::HttpFs;
use ozone_tests::{Daemon, Daemons};

use crate::three_oms::start;

fn diff(cluster: &Daemons, arguments: &str) -> String {
    let line = format!("sh snapshot diff vol1/bucket1 {arguments}");
    cluster.succeed(&Vec::from_iter(line.split(' ')))
}

#[test]
fn a_snapshot_diff_continues_at_the_next_leader() {
    let mut cluster = start(&[("ozone.om.snapshot.diff.max.page.size", "4")], 3);
    for name in ["old", "new"] {
        cluster.succeed(&["freon", "ockg", "-n", "5", "-s", "1", "-p", name]);
        cluster.succeed(&["sh", "snapshot", "create", "vol1/bucket1", name]);
    }
    let gateway = HttpFs::start(&cluster);
    let by_webhdfs = |to: &str| {
        let line =
            format!("GET /vol1/bucket1?op=GETSNAPSHOTDIFF&oldsnapshotname=old&snapshotname={to}");
        gateway.client.ok(&line)["SnapshotDiffReport"]["diffList"]
            .as_array()
            .unwrap()
            .len()
    };
    let second_pages = ["old new", "old ."].map(|pair| {
        diff(&cluster, pair);
        let first = diff(&cluster, &format!("{pair} -r"));
        let token = first.split_once("Next token: ").unwrap().1.trim();
        let arguments = format!("{pair} -r -t {token}");
        (diff(&cluster, &arguments), arguments)
    });
    diff(&cluster, "new old");
    let entries = by_webhdfs("new");
    assert!(entries > 4);

    cluster.kill9(Daemon::OmNode(cluster.om_leader()));
    for (expected, arguments) in second_pages {
        assert!(expected.contains("./new/4"), "{expected}");
        assert_eq!(diff(&cluster, &arguments), expected);
    }
    let never_read = diff(&cluster, "new old -r");
    assert!(never_read.contains("-\t./new"), "{never_read}");
    cluster.succeed(&["sh", "key", "rename", "vol1/bucket1", "old/0", "moved"]);
    assert_eq!(
        ["new", "", "old"].map(by_webhdfs),
        [entries, entries + 1, 0]
    );
}
