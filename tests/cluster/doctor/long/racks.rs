//! A cluster that learns its racks after it has stored data.

use std::fs;

use ozone_tests::blocks;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, metrics};

use crate::fixture::{KEY, TIMEOUT, datanode, impatient, start};

#[test]
fn a_misplaced_container_moves_to_the_second_rack_and_is_read_there() {
    let mut cluster = start(impatient(3));
    // Too short for a short circuit, which would take any replica on this host.
    let (content, local) = (bytes(1, 200 << 10), cluster.dir().join("local"));
    fs::write(&local, &content).unwrap();
    cluster.succeed(&["sh", "key", "put", KEY, local.to_str().unwrap()]);
    cluster.succeed(&["admin", "replicationmanager", "stop"]);
    let far = cluster.add_datanode();
    cluster.set_datanode_property(far, "ozone.rack", "hall/b");
    cluster.start_one(Daemon::Datanode(far));
    let doctor = cluster.doctor();
    doctor.finds("rack_unknown", &[&datanode(&cluster, 1)]);

    let table = cluster.dir().join("racks");
    fs::write(&table, "# all hosts\n127.0.0.1 /hall/a\n").unwrap();
    cluster.set("net.topology.table.file.name", table.to_str().unwrap());
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    doctor.clears("rack_unknown");
    let found = doctor.finds("misplaced", &["1 container"]);
    let topology = doctor.follow(&found);
    assert!(
        topology.contains("Location: /hall/a\n") && topology.contains("Location: /hall/b\n"),
        "{topology}"
    );

    cluster.succeed(&["admin", "replicationmanager", "start"]);
    wait_for(TIMEOUT, || {
        let holders: Vec<_> = (1..=far)
            .filter(|n| blocks::used(&cluster.data_dir(*n)) > 0)
            .collect();
        (holders.len() == 3 && holders.contains(&far))
            .then_some(())
            .ok_or(format!("{holders:?}"))
    });
    doctor.clears("misplaced");

    // The OM caches locations.
    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
    let port = cluster.http_port(Daemon::Datanode(far));
    let served = || metrics::sum(port, "datanode_read_bytes_total", &[]);
    for (rack, is_far) in [("/hall/b", true), ("/hall/a", false)] {
        cluster.set("ozone.rack", rack);
        // A read that is hedged reaches both racks.
        wait_for(TIMEOUT, || {
            let before = served();
            assert!(cluster.ozone(&["sh", "key", "cat", KEY]).stdout == content);
            ((served() > before) == is_far)
                .then_some(())
                .ok_or(format!("a read has left {rack}"))
        });
    }
}
