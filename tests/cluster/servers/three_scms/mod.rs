//! Three SCMs: bootstrap, failover, sub-CAs, safe mode and membership commands.

use ozone_tests::DaemonOptions;
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::scms::{Scms, TIMEOUT};
use ozone_tests::wait::wait_for;
use serde_json::Value;

pub(crate) fn options(properties: &[(&'static str, &'static str)]) -> DaemonOptions {
    DaemonOptions {
        properties: properties.to_vec(),
        ..DaemonOptions::single_replica()
    }
}

pub(crate) fn three_scms(properties: &[(&'static str, &'static str)]) -> Scms {
    let mut cluster = Scms::three(options(properties));
    cluster.start_primary();
    cluster.join(2);
    cluster.join(3);
    cluster
}

pub(crate) fn admin(cluster: &Scms, args: &[&str]) -> String {
    cluster.daemons.succeed(&[&["admin"], args].concat())
}

pub(crate) fn assert_admin_refused(cluster: &Scms, args: &[&str], words: &[&str]) {
    let output = cluster.daemons.ozone(&[&["admin"], args].concat());
    assert_refused(&Refused::from(&output), words);
}

#[test]
fn leadership_is_transferred_and_a_decommissioned_scm_exits() {
    let mut cluster = three_scms(&[]);
    let id = cluster.version(3, "scmUuid");
    let transferred = admin(&cluster, &["scm", "transfer", "--new-leader-id", &id]);
    assert_eq!(
        transferred,
        format!("Transfer leadership successfully to {id}.\n")
    );
    let roles: Value = serde_json::from_str(&admin(&cluster, &["scm", "roles", "--json"])).unwrap();
    let leader = &roles[format!("127.0.0.1:{}", cluster.property(3, "ozone.scm.ratis.port"))];
    assert_eq!(
        (leader["raftPeerRole"].as_str(), leader["ID"].as_str()),
        (Some("LEADER"), Some(&*id))
    );
    let decommission = ["scm", "decommission", "--nodeid", &id];
    assert_admin_refused(&cluster, &decommission, &["Cannot remove current leader"]);
    assert_admin_refused(
        &cluster,
        &["scm", "transfer", "-n", "scm9"],
        &["scm9", "roles"],
    );

    admin(&cluster, &["scm", "transfer", "--random"]);
    assert_ne!(cluster.leader(), 3);
    assert_eq!(
        admin(&cluster, &decommission),
        format!("Decommissioned Scm {id}\n")
    );
    assert_eq!(cluster.roles().into_keys().collect::<Vec<_>>(), [1, 2]);
    wait_for(TIMEOUT, || {
        cluster
            .has_exited(3)
            .then_some(())
            .ok_or("scm3 runs".to_owned())
    });
    assert!(
        cluster.log(3).contains("decommissioned"),
        "{}",
        cluster.log(3)
    );
}
