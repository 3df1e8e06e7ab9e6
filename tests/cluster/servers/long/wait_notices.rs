//! A command that waits says for which server.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::content::bytes;
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

/// Runs a command until it prints a notice that contains `text`.
fn assert_notice(cluster: &Daemons, line: &str, text: &str) {
    let mut command = cluster.command(&Vec::from_iter(line.split(' ')));
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut lines = lines.map(Result::unwrap).inspect(|it| println!("{it}"));
    let found = lines.any(|it| it.starts_with("ozone: waiting for ") && it.contains(text));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(found, "`{line}` has ended without a notice of {text:?}");
}

#[test]
fn without_a_quorum_a_command_names_the_oms_and_the_list_of_roles_gives_up() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    let follower = cluster.om_leader() % 3 + 1;
    for n in (1..=3).filter(|n| *n != follower) {
        cluster.kill9(Daemon::OmNode(n));
    }
    let first = cluster.om_property("ozone.om.address", 1);
    assert_notice(&cluster, "sh volume list", &format!("an OM at {first}"));
    let roles = cluster.ozone(&["admin", "om", "roles"]);
    assert_refused(&Refused::from(&roles), &["No OM leads"]);
    cluster.kill9(Daemon::OmNode(follower));
}

#[test]
fn commands_name_datanodes_scm_and_safe_mode() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    let local = cluster.dir().join("local").display().to_string();
    std::fs::write(&local, bytes(1, 2 << 20)).unwrap();
    cluster.succeed(&["fs", "-mkdir", "-p", "/vol/bucket"]);
    cluster.succeed(&["sh", "key", "put", "vol/bucket/key", &local]);
    let (read, write) = (
        "fs -cat /vol/bucket/key",
        &format!("sh key put vol/bucket/new {local}"),
    );

    cluster.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    assert_notice(&cluster, write, "datanode");
    assert_notice(&cluster, read, "datanode");
    cluster.kill9(Daemon::Datanode(1));
    assert_notice(&cluster, read, "datanode");
    cluster.kill9(Daemon::Scm);
    assert_notice(&cluster, "admin datanode list", "SCM at ");
    cluster.spawn(Daemon::Scm);
    assert_notice(&cluster, write, "SAFE_MODE");
}

#[test]
fn an_upload_waits_for_datanodes_that_scm_has_given_up() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.start_servers();
    let (local, content) = (cluster.dir().join("local"), bytes(1, 2 << 20));
    std::fs::write(&local, &content).unwrap();
    cluster.succeed(&["fs", "-mkdir", "-p", "/vol/bucket"]);
    cluster.kill9(Daemon::Datanode(1));
    wait_for(Duration::from_secs(120), || {
        let pipelines = cluster.succeed(&["admin", "pipeline", "list"]);
        (!pipelines.contains("OPEN")).then_some(()).ok_or(pipelines)
    });

    let mut put = cluster.command(&["sh", "key", "put", "vol/bucket/key"]);
    let mut put = put.arg(local).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(put.stderr.take().unwrap()).lines();
    assert!(lines.any(|it| it.unwrap().contains("0 healthy datanodes")));
    cluster.start_one(Daemon::Datanode(1));
    assert!(put.wait().unwrap().success(), "{:?}", lines.last());
    assert!(cluster.ozone(&["fs", "-cat", "/vol/bucket/key"]).stdout == content);
}

#[test]
fn with_json_logs_a_notice_is_a_log_record() {
    let cluster = Daemons::new(DaemonOptions::single_replica());
    let mut command = cluster.command(&["--log-json", "sh", "volume", "list"]);
    command.env_remove("OZONE_LOGLEVEL").stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let line = BufReader::new(child.stderr.take().unwrap()).lines().next();
    child.kill().unwrap();
    child.wait().unwrap();
    let line = line.unwrap().unwrap();
    let record: serde_json::Value = serde_json::from_str(&line).expect(&line);
    assert!(record["message"].to_string().contains("waiting for an OM"));
}
