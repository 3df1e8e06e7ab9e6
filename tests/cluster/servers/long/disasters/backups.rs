//! The long tests of [`crate::disasters::backups`].

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal;
use ozone_tests::ageing::EAGER;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::refused::assert_refused;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, Refused};
use serde_json::Value;

use crate::disasters::backups::{SIZE, TIMEOUT, chunks};

fn args(line: &str) -> Vec<&str> {
    ["admin", "backup"]
        .into_iter()
        .chain(line.split(' '))
        .collect()
}

fn backups(cluster: &Daemons, line: &str) -> Vec<Value> {
    serde_json::from_str(&cluster.succeed(&args(&format!("{line} --json")))).unwrap()
}

fn refuses(cluster: &Daemons, line: &str, words: &str) {
    assert_refused(&Refused::from(&cluster.ozone(&args(line))), &[words]);
}

fn put(cluster: &Daemons, key: &str, seed: u64) {
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(seed, SIZE)).unwrap();
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        &format!("vol/data/{key}"),
        local.to_str().unwrap(),
    ]);
}

fn assert_reads(cluster: &Daemons, key: &str, expected: &[u8]) {
    let found = wait_for(TIMEOUT, || {
        let read = cluster.ozone(&["sh", "key", "cat", &format!("vol/data/{key}")]);
        read.status
            .success()
            .then_some(read.stdout)
            .ok_or(String::from_utf8_lossy(&read.stderr).into_owned())
    });
    assert!(found == expected, "{key} has other bytes");
}

fn await_audit(dir: &Path, words: &[&str]) {
    wait_for(TIMEOUT, || {
        let logs = find(&dir.join("audit"), &|path| path.is_file());
        let text: String = logs
            .iter()
            .map(|it| fs::read_to_string(it).unwrap())
            .collect();
        let is_found = text
            .lines()
            .any(|line| words.iter().all(|it| line.contains(it)));
        is_found.then_some(()).ok_or(text)
    });
}

#[test]
fn a_followers_backup_has_the_moves_of_compaction() {
    let mut cluster = Daemons::with_oms(
        DaemonOptions {
            properties: [&EAGER[..], &[("ozone.om.compaction.enabled", "false")]].concat(),
            ..DaemonOptions::default()
        },
        3,
    );
    let content = cluster.write_fragmented("vol", "data", "image");
    assert_eq!(backups(&cluster, "create").len(), 4);
    let leader = cluster.om_leader();
    let (follower, paused) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.signal(Daemon::OmNode(paused), Signal::SIGSTOP);
    cluster.succeed(&["admin", "compact", "/"]);
    cluster.await_stored_at_most(content.len() as u64 * 9 / 8);
    (1..=3).for_each(|n| cluster.kill9(Daemon::OmNode(n)));
    let saved = cluster.dir().join("saved");
    fs::rename(cluster.om_dir(follower).join("backups"), &saved).unwrap();
    (1..=3).for_each(|n| fs::remove_dir_all(cluster.om_dir(n)).unwrap());

    // Another host takes the backup.
    cluster.succeed(&args(&format!(
        "restore om --from {} --set ozone.om.node.id=om{leader} --set ozone.metadata.dirs={}",
        saved.display(),
        cluster.om_dir(leader).display()
    )));
    cluster.start_one(Daemon::OmNode(leader));
    assert_reads(&cluster, "image", &content);
    cluster.doctor().accept_losses();
    for n in [follower, paused] {
        cluster.spawn_with(Daemon::OmNode(n), &["--bootstrap"]);
    }
    cluster.wait_for_voters(3);
    cluster.assert_equal_oms();

    // The new epoch has raised the indexes of moves.
    cluster.write_fragmented("other", "data", "image");
    cluster.succeed(&["admin", "compact", "/"]);
    cluster.await_stored_at_most(content.len() as u64 * 9 / 4);
    let mut taken = backups(&cluster, "list");
    taken.retain(|it| it["reason"] == "compaction");
    assert!(
        !taken.is_empty() && taken.iter().all(|it| it["index"].as_u64() > Some(1 << 32)),
        "{taken:?}"
    );
}

#[test]
fn the_newest_backup_restores_a_file_that_was_cut_after_the_one_before() {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 1,
        replication: "ONE",
        properties: [&EAGER[..], &[("ozone.backup.dir", "{dir}/backups")]].concat(),
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    let (path, content) = (cluster.bucket("vol", "data").join("log"), bytes(1, 8 << 20));
    write_durably(&path, &content).unwrap();
    backups(&cluster, "create");
    nix::unistd::truncate(&path, 5 << 20).unwrap();
    cluster.stop(Daemon::Mount);
    cluster.await_stored_at_most(6 << 20);
    cluster.kill9(Daemon::Om);
    cluster.succeed(&args("restore om"));
    cluster.start_one(Daemon::Om);
    assert_reads(&cluster, "log", &content[..5 << 20]);
    cluster.doctor().accept_losses();
}

#[test]
fn a_secure_cluster_returns_from_encrypted_backups_in_s3() {
    let store = Cluster::start(ClusterOptions::single_replica());
    let s3 = S3::of(&store, "root");
    assert_eq!(s3.call("PUT", "/safe", b"").status, 200);
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![
            ("ozone.security.enabled", "true"),
            ("ozone.audit.dir", "{dir}/audit"),
            ("ozone.backup.key.file", "{dir}/key"),
            ("ozone.backup.s3.credentials.file", "{dir}/credentials"),
        ],
        ..DaemonOptions::default()
    });
    let (dir, url) = (
        cluster.dir().to_owned(),
        format!("http://{}/safe/one", s3.endpoint),
    );
    fs::write(dir.join("key"), [b'a'; 32]).unwrap();
    fs::write(dir.join("credentials"), "root:wrong").unwrap();
    cluster.set("ozone.backup.remote", &url);
    cluster.start_secure_scm();
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    (1..=3).for_each(|n| cluster.start_one(Daemon::Datanode(n)));
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&[
        "sh",
        "bucket",
        "create",
        "--bucketkey=ozone-default",
        "vol/data",
    ]);
    put(&cluster, "key", 1);
    cluster.succeed(&["sh", "snapshot", "create", "vol/data", "first"]);
    cluster.succeed(&["admin", "encryption", "rotate"]);
    put(&cluster, "key", 2);

    refuses(&cluster, "create", "SignatureDoesNotMatch");
    fs::write(dir.join("credentials"), format!("root:{}\n", s3.secret)).unwrap();
    backups(&cluster, "create");
    let taken = backups(&cluster, "create");
    for again in &taken {
        assert!(
            again["addedBytes"].as_u64() < again["bytes"].as_u64(),
            "{again}"
        );
    }
    let mut stored = chunks(&store.mountpoint().join("s3v/safe"));
    // The size of a key file.
    stored.retain(|chunk| (200..400).contains(&chunk.metadata().unwrap().len()));
    assert!(!stored.is_empty());
    for chunk in stored {
        assert!(!String::from_utf8_lossy(&fs::read(chunk).unwrap()).contains("PRIVATE KEY"));
    }
    let user = dir.join("ann.pem").display().to_string();
    cluster.succeed(&["admin", "cert", "client", "ann", &user]);
    for verb in ["list", "create"] {
        refuses(
            &cluster,
            &format!("{verb} --set ozone.security.client.certificate.file={user}"),
            "not an administrator",
        );
    }
    for logger in ["OMAudit", "SCMAudit"] {
        await_audit(&dir, &[logger, "op=CREATE_BACKUP", "SignatureDoesNotMatch"]);
        await_audit(&dir, &[logger, "op=CREATE_BACKUP", "ret=SUCCESS"]);
    }
    refuses(&cluster, "restore om", "in use");
    put(&cluster, "later", 3);

    cluster.kill9(Daemon::Om);
    cluster.kill9(Daemon::Scm);
    fs::remove_dir_all(dir.join("metadata")).unwrap();
    refuses(
        &cluster,
        &format!("restore scm --set ozone.backup.key.file={user}"),
        "another key",
    );
    assert!(backups(&cluster, &format!("verify --from {url}")).len() >= 4);
    cluster.succeed(&args("restore scm --dry-run"));
    assert!(!dir.join("metadata").exists());
    for daemon in [Daemon::Scm, Daemon::Om] {
        let own = taken.iter().find(|it| it["service"] == daemon.to_string());
        let id = own.unwrap()["id"].as_str().unwrap();
        cluster.succeed(&args(&format!("restore {daemon} {id}")));
        cluster.start_one(daemon);
    }
    assert_reads(&cluster, "key", &bytes(2, SIZE));
    assert_reads(&cluster, ".snapshot/first/key", &bytes(1, SIZE));
    assert!(
        !cluster
            .succeed(&["sh", "key", "list", "vol/data"])
            .contains("later")
    );
    cluster.doctor().accept_losses();
    put(&cluster, "new", 4);
    assert_reads(&cluster, "new", &bytes(4, SIZE));
}
