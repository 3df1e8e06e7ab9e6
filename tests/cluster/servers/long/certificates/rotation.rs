//! Each round rotates the root and restarts all servers, under load. `MINUTES` repeats it.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ozone_tests::content::{bytes, rounds, write_durably};
use ozone_tests::scms::ALL;
use ozone_tests::wait::SetOnDrop;
use x509_parser::pem::parse_x509_pem;

use super::*;

/// Too large to be stored inline.
const SIZE: usize = 40 << 10;
/// Limits the load.
const PAUSE: Duration = Duration::from_millis(100);

/// Writes through the mount, also to a file that stays open. A second client, `cat`, reads over new connections.
fn load(bucket: &Path, mut cat: Command, stop: &AtomicBool) -> u64 {
    let (mut open, mut count) = (File::create(bucket.join("open")).unwrap(), 0);
    while !stop.load(Ordering::Relaxed) {
        let content = bytes(count, SIZE);
        open.write_all(&content).unwrap();
        open.sync_all().unwrap();
        write_durably(&bucket.join("next"), &content).unwrap();
        fs::rename(bucket.join("next"), bucket.join("last")).unwrap();
        let read = cat.output().unwrap();
        assert!(
            read.stdout == content,
            "{}",
            String::from_utf8_lossy(&read.stderr)
        );
        count += 1;
        thread::sleep(PAUSE);
    }
    count
}

/// Kills and starts the SCM, the OM and the datanode with this number.
fn restart(cluster: &mut Scms, n: usize) {
    cluster.kill9(n);
    cluster.start(n);
    for daemon in [Daemon::OmNode(n), Daemon::Datanode(n)] {
        cluster.daemons.kill9(daemon);
        cluster.daemons.start_one(daemon);
    }
}

fn wait_for_roots(cluster: &Daemons, bundle: &str, count: usize) -> String {
    wait_for(TIMEOUT, || match cert(cluster, &["root", bundle]) {
        // A sub-CA may stand between two roots.
        roots if roots.matches("BEGIN").count().min(2) == count => Ok(roots),
        roots => Err(roots),
    })
}

/// Whether the server with its credentials in `dir` has stored the key of the certificate `serial`.
fn holds(dir: &Path, serial: &str) -> Option<bool> {
    let read = |name: &str| Some(parse_x509_pem(&fs::read(dir.join(name)).ok()?).ok()?.1);
    let (key, own) = (
        read("keys/private.pem")?,
        read(&format!("certs/{serial}.crt"))?,
    );
    let own = own.parse_x509().ok()?;
    Some(
        key.contents
            .ends_with(&own.public_key().subject_public_key.data),
    )
}

/// Waits until the servers with this number are under the new root. SCM also counts a renewal that a kill has cut off.
fn wait_renewed(cluster: &Scms, n: usize) {
    let top = cluster.daemons.dir();
    let dirs = [
        cluster.dir(n).join("scm/sub-ca"),
        cluster.daemons.om_dir(n).join("om"),
        top.join(format!("datanode-{n}/metadata/dn")),
    ];
    wait_for(TIMEOUT, || {
        let list = list(&cluster.daemons);
        let all = list["certificates"].as_array().unwrap();
        let is_renewed = |dir: &Path| {
            all.iter().any(|it| {
                it["oldRoot"] == false && holds(dir, it["serial"].as_str().unwrap()) == Some(true)
            })
        };
        dirs.iter()
            .find(|dir| !is_renewed(dir))
            .map_or(Ok(()), |dir| Err(dir.display().to_string()))
    });
}

fn rotate(cluster: &mut Scms, bundle: &str) {
    let (old, leader) = (
        wait_for_roots(&cluster.daemons, bundle, 1),
        cluster.leader(),
    );
    cert(&cluster.daemons, &["rotate"]);
    // The leader may die before it has moved the new key into place.
    restart(cluster, leader);
    assert!(wait_for_roots(&cluster.daemons, bundle, 2).contains(&old));
    cert(&cluster.daemons, &["renew"]);
    restart(cluster, leader % 3 + 1);
    wait_renewed(cluster, leader);
    wait_renewed(cluster, leader % 3 + 1);
    wait_for(TIMEOUT, || {
        let output = cluster
            .daemons
            .ozone(&["admin", "cert", "rotate", "--finish"]);
        // If the leader changes, the repeated request finds the rotation finished.
        let is_finished = output.status.success()
            || String::from_utf8_lossy(&output.stderr).contains("no rotation");
        is_finished.then_some(()).ok_or(format!("{output:?}"))
    });
    assert_ne!(wait_for_roots(&cluster.daemons, bundle, 1), old);
    wait_refused(&cluster.daemons, &file(&cluster.daemons, "join.pem"), "TLS");
    issue_join_file(cluster, leader);
    restart(cluster, (leader + 1) % 3 + 1);
}

#[test]
fn load_sees_no_error_from_short_certificates_rotations_and_restarts() {
    let mut cluster = three_scms(DaemonOptions {
        properties: vec![SECURE, ("hdds.x509.default.duration", "60s")],
        ..DaemonOptions::default()
    });
    cluster.daemons.configure_oms(1..=3);
    cluster.daemons.start_datanodes_and_oms(3);
    // No command has kept this file current while the servers started.
    cert(&cluster.daemons, &["renew"]);
    let bundle = file(&cluster.daemons, "mount.pem");
    cluster.succeed(1, &["admin", "cert", "mount", &bundle]);
    mount_with(&mut cluster.daemons, &bundle);
    let (bucket, stop) = (
        cluster.daemons.bucket("vol", "bucket"),
        AtomicBool::new(false),
    );
    let cat = cluster
        .daemons
        .command(&["sh", "key", "cat", "vol/bucket/last"]);
    let count = thread::scope(|scope| {
        let (writer, stopping) = (scope.spawn(|| load(&bucket, cat, &stop)), SetOnDrop(&stop));
        for round in rounds(1).take_while(|_| !writer.is_finished()) {
            if round % 2 == 0 {
                rotate(&mut cluster, &bundle);
                continue;
            }
            // Only the expiry drives these renewals.
            let last = listed(&cluster.daemons, ("role", "mount"), "serial")
                .pop()
                .unwrap();
            while listed(&cluster.daemons, ("serial", &last), "status") != ["expired"] {
                ALL.into_iter().for_each(|n| restart(&mut cluster, n));
            }
        }
        drop(stopping);
        writer.join().unwrap()
    });
    println!(
        "{count} writes, {} certificates of the mount",
        listed(&cluster.daemons, ("role", "mount"), "serial").len()
    );
    let expected: Vec<u8> = (0..count).flat_map(|n| bytes(n, SIZE)).collect();
    assert!(
        count > 0
            && cluster
                .daemons
                .ozone(&["sh", "key", "cat", "vol/bucket/open"])
                .stdout
                == expected
    );
    cluster.daemons.assert_equal_replicas("scm");
}
