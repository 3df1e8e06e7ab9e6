//! Recon's copy of the namespace follows the OM through failures, and is copied in full only when it must be.

use std::time::Instant;

use nix::sys::signal::Signal;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::fixture::{Api, TIMEOUT};

const COPY: &str = "Recon copies the namespace";

fn write_keys(daemons: &Daemons, prefix: &str, count: usize) {
    write_sized(daemons, prefix, count, "100");
}

/// The rows of empty keys do not change later, because they have no inline data to pack.
fn write_empty_keys(daemons: &Daemons, prefix: &str, count: usize) {
    write_sized(daemons, prefix, count, "0");
}

fn write_sized(daemons: &Daemons, prefix: &str, count: usize, size: &str) {
    daemons.succeed(&[
        "freon",
        "ockg",
        "-n",
        &count.to_string(),
        "--size",
        size,
        "--prefix",
        prefix,
    ]);
}

/// Waits until Recon counts `keys`, and prints how long that took.
fn await_keys(daemons: &Daemons, keys: usize) {
    let (api, started) = (Api::of_daemons(daemons), Instant::now());
    api.until("clusterState", |state| state["keys"] == keys);
    println!("{keys} keys after {:?}", started.elapsed());
    // This total is derived from the changes of single rows.
    assert_eq!(api.get("utilization/fileCount")[0]["count"], keys);
}

fn copies(daemons: &Daemons) -> usize {
    daemons.log(Daemon::Recon).matches(COPY).count()
}

#[test]
fn one_copy_lasts_through_a_crash_of_recon_and_two_changes_of_leader() {
    let mut daemons = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    write_keys(&daemons, "before", 600);
    daemons.start_one(Daemon::Recon);
    await_keys(&daemons, 600);

    daemons.kill9(Daemon::Recon);
    write_keys(&daemons, "unseen", 100);
    daemons.start_one(Daemon::Recon);
    await_keys(&daemons, 700);

    let leader = Daemon::OmNode(daemons.om_leader());
    daemons.signal(leader, Signal::SIGSTOP);
    write_keys(&daemons, "paused", 100);
    await_keys(&daemons, 800);
    daemons.signal(leader, Signal::SIGCONT);
    daemons.wait_for_voters(3);

    daemons.kill9(Daemon::OmNode(daemons.om_leader()));
    write_keys(&daemons, "killed", 100);
    await_keys(&daemons, 900);
    assert_eq!(copies(&daemons), 1);
}

/// Waits for the end of a comparison that Recon has logged after `offset`. Recon must answer with at least `keys`
/// meanwhile. Returns the number of rows that it has fetched.
fn await_comparison(daemons: &Daemons, offset: usize, keys: u64) -> usize {
    let api = Api::of_daemons(daemons);
    wait_for(TIMEOUT, || {
        assert!(api.get("utilization/fileCount")[0]["count"].as_u64() >= Some(keys));
        let log = daemons.log(Daemon::Recon);
        let rest = log[offset..].split_once("it has fetched ");
        let rows = rest.and_then(|(_, rest)| rest.split_once(" rows")?.0.parse().ok());
        rows.ok_or_else(|| "no comparison has ended".to_owned())
    })
}

#[test]
fn recon_fetches_only_the_differences_after_the_feed_has_moved_on_and_the_leader_has_died() {
    let mut options = DaemonOptions::single_replica();
    options
        .properties
        .push(("ozone.om.change.feed.size", "16KB"));
    let mut daemons = Daemons::with_oms(options, 3);
    write_empty_keys(&daemons, "first", 1000);
    daemons.start_one(Daemon::Recon);
    await_keys(&daemons, 1000);
    Api::of_daemons(&daemons).catch_up();
    daemons.signal(Daemon::Recon, Signal::SIGSTOP);
    let offset = daemons.log(Daemon::Recon).len();
    daemons.succeed(&["fs", "-rm", "-skipTrash", "/vol1/bucket1/first/7"]);
    write_empty_keys(&daemons, "missed", 200);
    daemons.kill9(Daemon::OmNode(daemons.om_leader()));
    daemons.signal(Daemon::Recon, Signal::SIGCONT);
    let fetched = await_comparison(&daemons, offset, 999);
    assert!((200..600).contains(&fetched), "{fetched}");
    await_keys(&daemons, 1199);
    assert_eq!(copies(&daemons), 1);
}

#[test]
fn recon_keeps_its_copy_through_a_restart_of_the_om_and_replaces_a_damaged_one() {
    let mut options = DaemonOptions::single_replica();
    options
        .properties
        .push(("ozone.recon.db.dir", "{dir}/recon"));
    let mut daemons = Daemons::new(options);
    daemons.start_servers();
    write_empty_keys(&daemons, "first", 500);
    daemons.start_one(Daemon::Recon);
    await_keys(&daemons, 500);
    daemons.kill9(Daemon::Recon);
    write_empty_keys(&daemons, "missed", 1);
    daemons.stop(Daemon::Om);
    daemons.start_one(Daemon::Om);
    daemons.start_one(Daemon::Recon);
    let fetched = await_comparison(&daemons, 0, 500);
    assert!((1..100).contains(&fetched), "{fetched}");
    await_keys(&daemons, 501);
    assert_eq!(copies(&daemons), 1);

    daemons.kill9(Daemon::Recon);
    std::fs::write(daemons.dir().join("recon/namespace.db/CURRENT"), "damaged").unwrap();
    daemons.start_one(Daemon::Recon);
    await_keys(&daemons, 501);
}

#[test]
fn recon_starts_without_the_cluster_and_answers_while_the_om_hangs() {
    let mut daemons = Daemons::new(DaemonOptions::single_replica());
    daemons.spawn(Daemon::Recon);
    assert_eq!(wait_for(TIMEOUT, || daemons.health(Daemon::Recon)).0, 503);
    let api = Api::of_daemons(&daemons);
    assert_eq!(api.get("findings")["state"], "critical");
    assert_eq!(api.status("clusterState"), 503);

    daemons.start_servers();
    write_keys(&daemons, "key", 3);
    await_keys(&daemons, 3);
    daemons.signal(Daemon::Om, Signal::SIGSTOP);
    let has_no_om = |reply: &serde_json::Value| {
        reply["findings"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["rule"] == "no_leader")
    };
    api.until("findings", has_no_om);
    let alarm = [
        "rule=\"no_leader\"",
        "object=\"OM\"",
        "severity=\"critical\"",
    ]
    .map(str::to_owned);
    wait_for(TIMEOUT, || {
        match ozone_tests::metrics::values(api.port, "recon_findings", &alarm) {
            values if values == ["1"] => Ok(()),
            values => Err(format!("{values:?}")),
        }
    });
    await_keys(&daemons, 3);
    daemons.signal(Daemon::Om, Signal::SIGCONT);
    api.until("findings", |reply| !has_no_om(reply));
}
