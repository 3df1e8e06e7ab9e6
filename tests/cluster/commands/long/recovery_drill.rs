//! Runs the manual's recovery drill verbatim.

use std::path::{Path, PathBuf};
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::minio::Minio;
use ozone_tests::pages::commands_under;
use ozone_tests::tree::{Tree, assert_same, capture};
use ozone_tests::{DaemonOptions, Daemons};

const BUCKET: &str = "drill/work";

fn start() -> Daemons {
    Daemons::start(DaemonOptions {
        properties: vec![("ozone.acl.enabled", "true")],
        ..DaemonOptions::default()
    })
}

/// Runs a section of the page, and returns its stdout and stderr.
fn run(cluster: &Daemons, mounts: &[PathBuf], minio: &Minio, heading: &str) -> [String; 2] {
    let path = format!("{}:/usr/bin:/bin", binary().parent().unwrap().display());
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c"])
        .arg(commands_under("docs/operations/backups.md", heading))
        .current_dir(cluster.dir())
        .env("PATH", path)
        .env("OZONE_CONF_DIR", cluster.dir())
        .envs(["A", "B"].into_iter().zip(mounts))
        .envs(minio.env())
        .output()
        .unwrap();
    assert!(output.status.success(), "{heading}: {output:?}");
    [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
}

fn assert_every_file_is_damaged(original: &Tree, damaged: &Tree) {
    let files = original
        .iter()
        .filter(|(_, entry)| entry.mode & nix::libc::S_IFMT == nix::libc::S_IFREG);
    assert_eq!(files.clone().count(), 23);
    for (path, entry) in files {
        let locked = &damaged[&path.with_extension("locked")];
        assert!(
            !damaged.contains_key(path) && !locked.content.starts_with(&entry.content),
            "{path:?}"
        );
    }
}

#[test]
fn the_page_recovers_from_an_attack_and_from_the_loss_of_the_cluster() {
    let (minio, mut cluster) = (Minio::start(), start());
    let second = cluster.mount_again();
    let mounts = [cluster.mountpoint(), second.path().to_owned()];
    let section = |heading| {
        let printed = run(&cluster, &mounts, &minio, heading);
        // This also fills the caches of both mounts before the next section.
        let [a, b] = mounts.each_ref().map(|it| capture(&it.join(BUCKET)));
        assert_same(&a, &b, &format!("the mounts after {heading:?}"));
        (a, printed)
    };

    let (original, _) = section("Drill: create files");
    let video = &original[Path::new("video")];
    assert!(video.xattrs.contains_key("system.posix_acl_access"));
    section("Drill: protect them");

    let (damaged, [refusals, reasons]) = section("Drill: attack");
    assert_every_file_is_damaged(&original, &damaged);
    let listed = cluster.succeed(&["sh", "snapshot", "list", BUCKET]);
    let scheduled = listed.matches("\"scheduled\"").count();
    assert_eq!(refusals.matches("refused").count(), 3 * scheduled);
    assert!(reasons.contains("is held by"), "{reasons}");

    let (restored, [report, _]) = section("Drill: restore the snapshot");
    assert_same(&original, &restored, "after the restore");
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let snapshots = mounts[0].join(BUCKET).join(".snapshot");
    let undo = snapshots.join(report["undoSnapshot"].as_str().unwrap());
    assert_same(&damaged, &capture(&undo), "in the undo snapshot");

    let (last, _) = section("Drill: lose the cluster");
    cluster.assert_running();
    drop((second, cluster));

    let new = start();
    run(
        &new,
        &[new.mountpoint()],
        &minio,
        "Drill: restore from the mirror",
    );
    let recovered = capture(&new.mountpoint().join(BUCKET));
    assert_same(&last, &recovered, "in the new cluster");
}
