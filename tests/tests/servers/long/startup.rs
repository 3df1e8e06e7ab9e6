//! The long tests of [`crate::startup`].

use std::fs;

use ozone_tests::ports::free_ports;
use ozone_tests::refused::assert_refused;
use ozone_tests::{Cluster, ClusterOptions};

use crate::startup::{assert_failed, ozone};

#[test]
fn a_missing_raft_log_prevents_startup_without_data_loss() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let file = cluster.bucket("vol", "bucket").join("file");
    let written = fs::File::create(&file).unwrap();
    std::io::Write::write_all(&mut &written, &vec![7; 1 << 20]).unwrap();
    written.sync_all().unwrap();
    // Before and after the state machine's first flush.
    for round in 0..2 {
        match round {
            0 => cluster.kill9(),
            _ => cluster.stop(),
        }
        for (log, key) in [
            ("om/ratis", "ozone.om.ratis.storage.dir"),
            ("scm/scm-ha", "ozone.scm.ratis.storage.dir"),
        ] {
            let (log, aside) = (cluster.dir().join(log), cluster.scratch().join("aside"));
            fs::rename(&log, &aside).unwrap();
            for _ in 0..2 {
                let refused = cluster.try_start().expect_err("a refusal");
                assert_refused(&refused, &[key, log.to_str().unwrap(), "disk"]);
            }
            fs::remove_dir_all(&log).unwrap();
            fs::rename(&aside, &log).unwrap();
        }
        cluster.restart();
        assert!(fs::read(&file).unwrap() == [7; 1 << 20], "wrong data");
    }
    cluster.stop();
}

#[test]
fn om_init_reports_an_unreachable_scm_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let scm = format!("127.0.0.1:{}", free_ports(1)[0]);
    let dirs = format!("--set=ozone.metadata.dirs={}", dir.path().display());
    let address = format!("--set=ozone.scm.block.client.address={scm}");
    let output = ozone(&[&dirs, &address, "om", "--init"]);
    let words = [
        "waiting for SCM",
        &scm,
        "ozone.scm.block.client.address",
        "start `ozone scm`",
    ];
    assert_failed(&output, &words);
}
