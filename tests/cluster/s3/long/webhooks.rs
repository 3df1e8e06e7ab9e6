//! Notifications of buckets. The steps are in `tests/s3/webhooks.py`.

use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::s3::Gateway;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

/// Runs a step. The script asks for a kill of the leading OM by the file `kill`, which then goes.
fn run(mut cluster: Daemons, step: &str) -> Daemons {
    let gateway = Gateway::start(&cluster, "root");
    let paths = [
        binary(),
        cluster.site_file(),
        cluster.dir().to_owned(),
        cluster.mountpoint(),
    ];
    let paths = paths.each_ref().map(|it| it.to_str().unwrap());
    let request = cluster.dir().join("kill");
    std::thread::scope(|scope| {
        let script = scope.spawn(|| {
            gateway
                .s3
                .script_with("webhooks.py", &[&paths[..], &[step]].concat())
        });
        wait_for(Duration::from_secs(1800), || {
            if request.exists() {
                let leader = Daemon::OmNode(cluster.om_leader());
                cluster.kill9(leader);
                cluster.start_one(leader);
                std::fs::remove_file(&request).unwrap();
            }
            script
                .is_finished()
                .then_some(())
                .ok_or_else(|| "the script runs".to_owned())
        });
    });
    cluster
}

fn start(oms: usize) -> Daemons {
    let options = DaemonOptions {
        properties: vec![
            ("ozone.security.allow.other.users", "true"),
            ("ozone.audit.dir", "{dir}/audit"),
        ],
        ..DaemonOptions::single_replica()
    };
    Daemons::with_oms(options, oms)
}

#[test]
fn a_configuration_returns_as_it_was_set_and_one_that_cannot_work_is_refused() {
    run(start(1), "configuration");
}

#[test]
fn events_reveal_only_the_names_that_their_author_may_list_at_the_delivery() {
    run(start(1), "rights");
}

#[test]
fn delivery_to_a_failing_receiver_is_repeated_and_delays_no_other() {
    run(start(1), "failures");
}

#[test]
fn delivery_that_falls_behind_the_journal_announces_its_gap() {
    let cluster = run(start(1), "gap");
    cluster
        .doctor()
        .finds("webhook_behind", &["webhook hook has had"]);
}

#[test]
fn delivery_by_the_rules_of_mc_covers_each_key_of_a_renamed_or_deleted_directory() {
    let mut cluster = start(1);
    cluster.start_one(Daemon::Mount);
    run(cluster, "trees");
}

/// `OUTAGE` is the number of seconds for which the receiver is down.
#[test]
fn delivery_misses_no_finished_file_through_kills_of_the_leader_and_an_outage() {
    let mut cluster = start(3);
    cluster.start_one(Daemon::Mount);
    run(cluster, "faults");
}
