//! SCM does not count its own pause as missed datanode heartbeats.

use std::fs;
use std::time::Duration;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the dead node interval.
const PAUSE: Duration = Duration::from_secs(22);

#[test]
fn pipelines_stay_open_after_an_scm_pause_beyond_the_dead_node_interval() {
    let mut cluster = Daemons::start(DaemonOptions {
        // Long enough for the heartbeats of an overloaded machine.
        properties: vec![
            ("ozone.scm.stale.node.interval", "10s"),
            ("ozone.scm.dead.node.interval", "20s"),
        ],
        ..DaemonOptions::default()
    });
    let bucket = cluster.bucket("vol", "bucket");
    let content = bytes(1, 1 << 20);
    write_durably(&bucket.join("before"), &content).unwrap();
    let before = cluster.log(Daemon::Scm).len();
    cluster.pause(Daemon::Scm, PAUSE);
    wait_for(TIMEOUT, || {
        let log = cluster.log(Daemon::Scm);
        match log[before..].contains("SCM was paused") {
            true => Ok(()),
            false => Err(format!("SCM did not notice: {}", &log[before..])),
        }
    });
    write_durably(&bucket.join("after"), &content).unwrap();
    for name in ["before", "after"] {
        assert!(fs::read(bucket.join(name)).unwrap() == content, "{name}");
    }
    let log = cluster.log(Daemon::Scm);
    let closed = log[before..]
        .lines()
        .filter(|l| l.contains("closing pipeline"));
    assert_eq!(closed.collect::<Vec<_>>(), [""; 0]);
    cluster.stop_all();
}
