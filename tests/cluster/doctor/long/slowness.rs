//! Slow disks and links, and leaders that do not last.

use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::slow::{SlowDisks, SlowLinks};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use crate::fixture::{TIMEOUT, create_bucket, datanode, options, store_key};

const DELAY: Duration = Duration::from_millis(150);

#[test]
fn the_slow_disks_of_an_om_and_a_datanode_are_named_until_they_are_fast() {
    let mut cluster = Daemons::new(options(1));
    let disks = SlowDisks::new(cluster.dir(), "disks");
    cluster.environment.extend(disks.environment());
    let [om_log, logs] = ["om-log", "logs"].map(|it| cluster.dir().join(it).display().to_string());
    cluster.set("ozone.om.ratis.storage.dir", &om_log);
    cluster.set_datanode_property(1, "hdds.container.ratis.datanode.storage.dir", &logs);
    cluster.start_servers();
    create_bucket(&cluster);
    store_key(&cluster);
    disks.set_fsync(DELAY);
    let (doctor, node) = (cluster.doctor(), datanode(&cluster, 1));
    let names = [
        format!("{om_log} of OM"),
        format!("{logs} of datanode {node}"),
        format!("{} of datanode {node}", cluster.data_dir(1).display()),
    ];
    for name in &names {
        doctor.finds_during("disk_slow", &[name], || store_key(&cluster));
    }
    disks.set_fsync(Duration::ZERO);
    wait_for(TIMEOUT, || {
        store_key(&cluster);
        let mut slow = doctor
            .findings()
            .into_iter()
            .filter(|it| it.rule == "disk_slow");
        let named = slow.find(|it| names.iter().any(|name| it.text.contains(name)));
        named.map_or(Ok(()), |it| Err(it.text))
    });
}

#[test]
fn the_ends_of_slow_links_are_named_until_they_are_fast() {
    let links = SlowLinks::new();
    let cluster = Daemons::with_oms(options(3), 3);
    let doctor = cluster.doctor();
    let delay =
        |address: &str| links.delay_port(address.rsplit(':').next().unwrap().parse().unwrap());
    links.set_round_trip(DELAY);
    delay(cluster.om_property("ozone.om.ratis.port", 2));
    doctor.finds(
        "link_slow",
        &["2 links of OM om2 ", "to OM om1 ", "to OM om3 "],
    );
    for n in 1..=3 {
        delay(cluster.datanode_property(n, "hdds.container.ratis.server.port"));
    }
    doctor.finds("link_slow", &["links of datanode", "ms to datanode"]);
    delay(cluster.property("ozone.scm.datanode.address"));
    doctor.finds("link_slow", &["SCM", &datanode(&cluster, 1)]);
    links.set_round_trip(Duration::ZERO);
    doctor.clears("link_slow");
}

#[test]
fn transfers_of_leadership_are_a_notice_and_repeated_losses_a_warning() {
    let cluster = Daemons::with_oms(options(1), 3);
    let doctor = cluster.doctor();
    for _ in 0..4 {
        let next = format!("om{}", cluster.om_leader() % 3 + 1);
        wait_for(TIMEOUT, || {
            let output = cluster.ozone(&["admin", "om", "transfer", "-id", "oms", "-n", &next]);
            output
                .status
                .success()
                .then_some(())
                .ok_or(format!("{output:?}"))
        });
    }
    let found = || doctor.finds("leader_changes", &["The OMs have changed"]);
    assert_eq!(found().severity, "notice");
    wait_for(TIMEOUT, || {
        let leader = Daemon::OmNode(cluster.om_leader());
        cluster.signal(leader, Signal::SIGSTOP);
        cluster.succeed(&["sh", "volume", "list"]);
        cluster.signal(leader, Signal::SIGCONT);
        let found = found();
        let warns = found.severity == "warning" && found.text.contains("lost its role");
        warns.then_some(()).ok_or(found.text)
    });
}
