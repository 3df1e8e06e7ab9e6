//! The long tests of [`crate::startup`].

use std::fs;
use std::net::TcpListener;

use ozone_tests::content::write_durably;
use ozone_tests::corrupt::flip;
use ozone_tests::ports::free_ports;
use ozone_tests::refused::{assert_logged, assert_refused};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::startup::{TIMEOUT, assert_failed, ozone, pipeline_log};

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

#[test]
fn a_failed_start_names_the_corrupt_pipeline_log() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    for n in 0..5 {
        let file = cluster.bucket("vol", "bucket").join(format!("f{n}"));
        write_durably(&file, &[7; 1 << 20]).unwrap();
    }
    let log = pipeline_log(&cluster);
    cluster.kill9();
    flip(&log, 32 + 40);
    let refused = cluster.try_start().expect_err("a refusal");
    let name = log.display().to_string();
    assert_refused(&refused, &["datanode 1", &name, "offset 32", "backup"]);
}

#[test]
fn an_unreachable_om_is_reported_with_its_address() {
    let host = ["--set", "ozone.om.address=no.such.host.invalid:9862"];
    let list = ["sh", "volume", "list"];
    let output = ozone(&[&host[..], &list].concat());
    assert_failed(&output, &["no.such.host.invalid:9862", "ozone.om.address"]);
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let pair = format!("ozone.om.address={address}");
    let output = ozone(&[&["--set", &pair], &list[..]].concat());
    assert_failed(&output, &[&address, "ozone.om.address", "running"]);
}

#[test]
fn auto_ports_replaces_recorded_ports_that_are_in_use() {
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::single_replica()
    });
    let file = cluster.bucket("vol", "bucket").join("file");
    fs::write(&file, vec![7; 1 << 20]).unwrap();
    cluster.stop();
    let ports = fs::read_to_string(cluster.dir().join("ports.properties")).unwrap();
    let of = |key: &str| {
        let line = ports.lines().find_map(|line| line.strip_prefix(key));
        line.unwrap()
            .trim_start_matches('=')
            .parse::<u16>()
            .unwrap()
    };
    let taken = [
        "ozone.om.address",
        "0/hdds.container.ipc.port",
        "1/hdds.container.ratis.server.port",
    ];
    let _taken = taken.map(|key| TcpListener::bind(("127.0.0.1", of(key))).unwrap());
    cluster.restart();
    assert!(fs::read(&file).unwrap() == [7; 1 << 20], "wrong data");
    fs::write(file.with_file_name("new"), vec![8; 1 << 20]).unwrap();
    cluster.stop();
}

#[test]
fn one_corrupt_pipeline_log_of_three_is_reported_and_tolerated() {
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::single_replica()
    });
    let file = cluster.bucket("vol", "bucket").join("file");
    write_durably(&file, &[7; 1 << 20]).unwrap();
    let log = pipeline_log(&cluster);
    cluster.kill9();
    flip(&log, 32 + 40);
    // Startup uses a short timeout after it finds corruption, and a busy machine may need longer to create a new
    // pipeline.
    wait_for(TIMEOUT, || {
        let started = cluster.try_start();
        started.map_err(|refused| refused.text)
    });
    let name = log.display().to_string();
    assert_logged(&cluster.log(), &["ERROR", &name, "offset 32"]);
    write_durably(&file.with_file_name("other"), &[7; 1 << 20]).unwrap();
    for name in ["file", "other"] {
        let read = fs::read(file.with_file_name(name)).unwrap();
        assert!(read == [7; 1 << 20], "wrong data in {name}");
    }
    cluster.stop();
}
