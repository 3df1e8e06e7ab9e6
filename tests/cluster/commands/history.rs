//! `ozone history` beside a mount.

use std::fs;
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::follower::{Follower, paths, records};
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn the_history_has_buffered_changes_continues_at_a_cursor_and_reports_a_gap() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let top = format!("/{vol}/bucket");
    let bucket = cluster.bucket(&vol, "bucket");
    cluster.await_delegation(&bucket);
    fs::write(bucket.join("line\nbreak"), "text").unwrap();
    fs::remove_file(bucket.join("line\nbreak")).unwrap();
    let all = records(&cluster.succeed(&["history", &top, "--json"]));
    let last = all.last().unwrap();
    assert_eq!(
        paths(std::slice::from_ref(last), "delete"),
        [format!("{top}/line\nbreak")]
    );
    let table = cluster.succeed(&["history", &top]);
    assert_eq!(table.lines().count(), all.len() + 1, "{table}");
    assert_eq!(
        cluster.succeed(&["history", &top, "--since", "2999-01-01"]),
        ""
    );

    let cursor = last["cursor"].as_str().unwrap();
    let rest = || cluster.ozone(&["history", &top, "--json", "--cursor", cursor]);
    fs::create_dir(bucket.join("next")).unwrap();
    let next = records(&String::from_utf8_lossy(&rest().stdout));
    assert_eq!(
        (next.len(), paths(&next, "create")),
        (1, vec![&*format!("{top}/next")])
    );

    cluster.sh(&format!("bucket update {vol}/bucket --journal off"));
    assert!(String::from_utf8_lossy(&rest().stderr).contains("--journal on"));
    cluster.sh(&format!("bucket update {vol}/bucket --journal on"));
    let output = rest();
    assert!(String::from_utf8_lossy(&output.stderr).contains("has a gap"));
    assert_eq!(output.stdout, b"{\"operation\":\"gap\"}\n");
}

#[test]
fn a_mount_goes_on_buffering_beside_a_follower() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let (mut command, om) = (Command::new(binary()), cluster.om_address());
    command.args([
        "--set",
        &format!("ozone.om.address={om}"),
        "history",
        &format!("/{vol}/bucket"),
    ]);
    let follower = Follower::spawn(command);
    let write = |name: &str| {
        fs::write(bucket.join(name), "text").unwrap();
        follower.await_write(&format!("/{vol}/bucket/{name}"));
    };
    write("first");
    // A stall or an idle delegation may end a round, but a follower that recalls would end each.
    let is_undisturbed = (0..10).any(|round| {
        cluster.await_delegation(&bucket);
        let requests = || ["Create", "DelegateDirectory"].map(|op| cluster.om_requests(op));
        let before = requests();
        (0..3).for_each(|n| write(&format!("{round}-{n}")));
        requests() == before
    });
    assert!(is_undisturbed);
}
