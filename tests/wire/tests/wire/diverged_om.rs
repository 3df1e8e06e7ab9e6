//! An OM whose database was changed behind the log's back.

use std::time::Duration;

use ozone_kv::WriteTarget;
use ozone_om::replica::state::OmState;
use ozone_om::tables;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

#[test]
fn the_periodic_comparison_finds_an_om_that_differs_and_it_takes_a_new_copy() {
    let mut options = DaemonOptions::single_replica();
    options
        .properties
        .push(("ozone.om.checksum.interval", "1s"));
    let mut cluster = Daemons::with_oms(options, 3);
    cluster.succeed(&["freon", "ockg", "-n", "20", "-s", "10", "-p", "dir"]);
    cluster.succeed(&["sh", "snapshot", "create", "vol1/bucket1", "snap"]);
    let correct = cluster.assert_equal_oms();

    cluster.stop(Daemon::OmNode(2));
    {
        let store = OmState::open(&cluster.om_dir(2), 1)
            .unwrap()
            .store()
            .unwrap();
        let mut rows = store.overlay();
        rows.put(tables::S3_SECRET.name(), b"stray".to_vec(), Vec::new());
        store.write(rows).unwrap();
        store.flush().unwrap();
    }
    cluster.start_one(Daemon::OmNode(2));
    wait_for(Duration::from_secs(120), || {
        let copied = cluster.log(Daemon::OmNode(2)).contains("has a new copy");
        copied.then_some(()).ok_or("no new copy".to_owned())
    });
    let alarms = [1, 2, 3].map(|om| cluster.log(Daemon::OmNode(om))).concat();
    assert!(
        alarms.contains("differs from the majority") && alarms.contains(tables::S3_SECRET.name())
    );
    let table = |report: &serde_json::Value| report["tables"][tables::S3_SECRET.name()].clone();
    assert_eq!(table(&cluster.assert_equal_oms()), table(&correct));
}
