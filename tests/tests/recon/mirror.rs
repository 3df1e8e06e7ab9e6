//! Recon's copy of the namespace follows the OM through failures, and is copied in full only when it must be.

use std::time::Instant;

use nix::sys::signal::Signal;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::fixture::{Api, TIMEOUT};

const COPY: &str = "Recon copies the namespace";

fn write_keys(daemons: &Daemons, prefix: &str, count: usize) {
    daemons.succeed(&[
        "freon",
        "ockg",
        "-n",
        &count.to_string(),
        "--size",
        "100",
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

#[test]
fn recon_takes_a_new_copy_when_the_feed_has_moved_on_and_when_its_own_is_damaged() {
    let mut options = DaemonOptions::single_replica();
    options.properties.extend([
        ("ozone.om.change.feed.size", "16KB"),
        ("ozone.recon.db.dir", "{dir}/recon"),
    ]);
    let mut daemons = Daemons::start(options);
    write_keys(&daemons, "first", 1);
    daemons.start_one(Daemon::Recon);
    await_keys(&daemons, 1);
    daemons.signal(Daemon::Recon, Signal::SIGSTOP);
    write_keys(&daemons, "missed", 500);
    daemons.signal(Daemon::Recon, Signal::SIGCONT);
    await_keys(&daemons, 501);
    assert!(copies(&daemons) > 1);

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
    let alarm = ["rule=\"no_leader\"", "severity=\"critical\""].map(str::to_owned);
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
