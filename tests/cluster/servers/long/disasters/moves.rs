//! Restores of backups from before moves.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::ageing::EAGER;
use ozone_tests::content::bytes;
use ozone_tests::corrupt::find;
use ozone_tests::scms::TIMEOUT;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const SIZE: usize = 200_000;

fn run(cluster: &Daemons, line: &str) -> String {
    cluster.succeed(&Vec::from_iter(line.split(' ')))
}

/// Returns the block files of the journal, or all others.
fn block_files(cluster: &Daemons, of_journal: bool) -> Vec<PathBuf> {
    let id = |path: &Path| {
        path.file_name()?
            .to_str()?
            .strip_suffix(".block")?
            .parse::<u64>()
            .ok()
    };
    let is_wanted = |path: &Path| id(path).is_some_and(|id| (id >= 1 << 62) == of_journal);
    cluster
        .datanode_numbers()
        .flat_map(|n| find(&cluster.data_dir(n), &is_wanted))
        .collect()
}

fn await_deletion(files: &[PathBuf]) {
    assert!(!files.is_empty());
    wait_for(TIMEOUT, || match files.iter().find(|it| it.exists()) {
        Some(file) => Err(format!("{file:?} exists")),
        None => Ok(()),
    });
}

/// Moves all data, and waits until the old blocks are gone.
fn convert(cluster: &Daemons, replication: &str) {
    let old = block_files(cluster, false);
    run(
        cluster,
        &format!(
            "sh bucket set-replication-config --type EC --replication {replication} --wait vol/data"
        ),
    );
    await_deletion(&old);
}

fn restore(cluster: &mut Daemons, backups: &[Value], daemons: &[Daemon]) {
    daemons.iter().for_each(|it| cluster.kill9(*it));
    for daemon in daemons {
        let own = backups
            .iter()
            .find(|it| it["service"] == daemon.to_string());
        let id = own.unwrap()["id"].as_str().unwrap();
        run(cluster, &format!("admin backup restore {daemon} {id}"));
    }
    daemons.iter().for_each(|it| cluster.start_one(*it));
}

fn assert_intact(cluster: &Daemons) {
    for (key, seed) in [
        (".snapshot/first/key", 1),
        (".snapshot/second/key", 2),
        ("key", 2),
    ] {
        let read = cluster.ozone(&["sh", "key", "cat", &format!("vol/data/{key}")]);
        let error = String::from_utf8_lossy(&read.stderr);
        assert!(read.stdout == bytes(seed, SIZE), "{key}: {error}");
    }
}

#[test]
fn an_old_backup_follows_encrypted_files_and_snapshots_through_two_restores() {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        properties: EAGER.to_vec(),
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    run(&cluster, "sh volume create vol");
    run(
        &cluster,
        "sh bucket create --bucketkey=ozone-default vol/data",
    );
    let local = cluster.dir().join("local");
    for (seed, snapshot) in [(1, "first"), (2, "second")] {
        fs::write(&local, bytes(seed, SIZE)).unwrap();
        cluster.succeed(&["sh", "key", "put", "vol/data/key", local.to_str().unwrap()]);
        run(&cluster, &format!("sh snapshot create vol/data {snapshot}"));
    }
    let backups: Vec<Value> =
        serde_json::from_str(&run(&cluster, "admin backup create --json")).unwrap();
    run(&cluster, "admin encryption rotate");
    convert(&cluster, "rs-3-2-1024k");
    assert!(!run(&cluster, "admin backup list").contains("moved files"));

    restore(&mut cluster, &backups, &[Daemon::Om]);
    wait_for(TIMEOUT, || {
        match cluster.ozone(&["sh", "key", "cat", "vol/data/key"]) {
            read if read.status.success() => Ok(()),
            read => Err(String::from_utf8_lossy(&read.stderr).into_owned()),
        }
    });
    cluster.doctor().accept_losses();
    assert_intact(&cluster);
    convert(&cluster, "rs-3-2-512k");

    // The chain now has a move of each epoch, and this SCM knows none of their containers.
    restore(&mut cluster, &backups, &[Daemon::Scm, Daemon::Om]);
    cluster.doctor().accept_losses();
    assert_intact(&cluster);

    let journal = block_files(&cluster, true);
    for line in [
        "snapshot delete vol/data first",
        "snapshot delete vol/data second",
        "key delete vol/data/key",
    ] {
        run(&cluster, &format!("sh {line}"));
    }
    await_deletion(&journal);
}

#[test]
fn a_destination_stays_while_its_file_exists_and_the_journal_is_damaged() {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        properties: EAGER.to_vec(),
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    run(&cluster, "sh volume create vol");
    run(&cluster, "sh bucket create vol/data");
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, SIZE)).unwrap();
    cluster.succeed(&["sh", "key", "put", "vol/data/key", local.to_str().unwrap()]);
    let backups: Vec<Value> =
        serde_json::from_str(&run(&cluster, "admin backup create --json")).unwrap();
    convert(&cluster, "rs-3-2-1024k");
    let destination = block_files(&cluster, false);
    for file in block_files(&cluster, true) {
        fs::write(file, "").unwrap();
    }

    restore(&mut cluster, &backups, &[Daemon::Om]);
    cluster.doctor().finds("deletion_suspended", &[]);
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "fsck", "--json", "--settle=1s", "--accept-losses"]);
        assert!(!output.status.success(), "{output:?}");
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        report.contains("move log").then_some(()).ok_or(report)
    });
    assert!(destination.iter().all(|it| it.exists()));
    run(&cluster, "sh key delete vol/data/key");
    cluster.doctor().accept_losses();
    await_deletion(&destination);
}
