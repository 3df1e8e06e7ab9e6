//! `ozone admin compact`, and garbage in the doctor, in Recon and in fsck.

use std::fs::{self, File};

use ozone_tests::ageing::{EAGER, overwrite, punch};
use ozone_tests::content::{bytes, rng, write_unsplit};
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, http};
use serde_json::Value;

use super::{MIB, TIMEOUT};

fn without_background_compaction() -> Daemons {
    Daemons::start(DaemonOptions {
        properties: [
            &EAGER[..],
            &[
                ("ozone.om.compaction.enabled", "false"),
                ("ozone.om.db.dirs", "{dir}/metadata/om/db"),
                ("ozone.om.ratis.storage.dir", "{dir}/metadata/om/log"),
            ],
        ]
        .concat(),
        ..DaemonOptions::default()
    })
}

fn compact(cluster: &Daemons, path: &str) -> Value {
    serde_json::from_str(&cluster.succeed(&["admin", "compact", "--json", path])).unwrap()
}

#[test]
fn garbage_is_reported_until_the_command_collects_it() {
    let mut cluster = without_background_compaction();
    cluster.start_one(Daemon::Recon);
    let bucket = cluster.bucket("vol", "bucket");
    let log = write_unsplit(&bucket.join("dir-log"), &vec![1; 41 * MIB]).unwrap();
    log.set_len(MIB as u64).unwrap();
    drop(log);
    // A mount releases its blocks when it ends.
    cluster.stop(Daemon::Mount);
    wait_for(TIMEOUT, || {
        let (_, body) = http::get(cluster.http_port(Daemon::Recon), "/api/v1/accounting")?;
        let space: Value = serde_json::from_str(&body).unwrap();
        let used = ["files", "garbage", "pendingDeletion"].map(|name| &space["used"][name]);
        (used == [3 * MIB, 3 * 40 * MIB, 0])
            .then_some(())
            .ok_or(body)
    });
    let found = cluster
        .doctor()
        .finds("garbage", &["40", "behind the writers"]);

    cluster.start_one(Daemon::Mount);
    fs::create_dir(bucket.join("dir")).unwrap();
    let (path, mut model) = (bucket.join("dir/image"), bytes(1, 2 * MIB));
    overwrite(
        &write_unsplit(&path, &model).unwrap(),
        &mut model,
        2 * MIB,
        &mut rng(),
    );
    cluster.stop(Daemon::Mount);
    let done = compact(&cluster, "/vol/bucket/dir");
    assert_eq!([&done["files"], &done["rewritten"]], [1, 2 * MIB]);
    assert_eq!(done["garbage"], 40 * MIB, "the log is outside the path");
    let again = compact(&cluster, "/vol/bucket/dir/image");
    assert_eq!([&again["files"], &again["rewritten"]], [1, 0]);
    for wrong in [
        "/absent",
        "/vol/absent",
        "/vol/bucket/absent",
        "/vol/bucket/.snapshot",
    ] {
        let refused = cluster.ozone(&["admin", "compact", wrong]);
        assert_eq!(refused.status.code(), Some(255), "{refused:?}");
    }
    let unset = cluster.ozone(&["admin", "compact", ""]);
    assert!(!unset.status.success(), "{unset:?}");

    cluster.doctor().cures(&found);
    cluster.await_stored_at_most(4 * MIB as u64);
    cluster.start_one(Daemon::Mount);
    assert!(fs::read(path).unwrap() == model);
}

#[test]
fn fsck_names_a_file_that_needs_a_trimmed_range() {
    let mut cluster = without_background_compaction();
    let path = cluster.bucket("vol", "bucket").join("file");
    write_unsplit(&path, &bytes(1, 4 * MIB)).unwrap();
    cluster.stop(Daemon::Mount);
    cluster.stop(Daemon::Om);
    run(cluster.dir(), "cp", &["-a", "metadata/om", "old-om"]);
    cluster.start_one(Daemon::Om);
    cluster.start_one(Daemon::Mount);
    punch(
        &File::options().write(true).open(&path).unwrap(),
        MIB,
        2 * MIB,
    );
    cluster.stop(Daemon::Mount);
    assert_eq!(compact(&cluster, "/vol")["trimmed"], 2 * MIB);
    cluster.await_stored_at_most(2 * MIB as u64 + 8192);
    cluster.assert_fsck_passes("/");

    // An OM that is restored from the copy still maps the range.
    cluster.stop(Daemon::Om);
    run(
        cluster.dir(),
        "sh",
        &["-c", "rm -r metadata/om && mv old-om metadata/om"],
    );
    cluster.start_one(Daemon::Om);
    let fsck = cluster.ozone(&["admin", "fsck"]);
    let report = String::from_utf8_lossy(&fsck.stdout);
    assert_eq!(fsck.status.code(), Some(2), "{fsck:?}");
    assert!(
        report.contains("UNREADABLE /vol/bucket/file") && report.contains("trimmed"),
        "{report}"
    );
    let read = cluster.ozone(&["sh", "key", "cat", "vol/bucket/file"]);
    assert!(!read.status.success(), "a trimmed range was read");
    cluster.kill9(Daemon::Om);
}
