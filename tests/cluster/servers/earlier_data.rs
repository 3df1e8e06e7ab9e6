//! Every build opens the data of supported releases, which `tests/data/write.sh` has stored, and refuses older data.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::cluster::binary;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::refused::assert_refused;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

fn stored() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data")
}

pub(crate) fn unpack(name: &str, datanodes: u16) -> Cluster {
    // The stored descriptions show the ACLs as a cluster reports them that does not enforce them.
    let cluster = Cluster::new(ClusterOptions {
        datanodes,
        ..ClusterOptions::default().without_acls()
    });
    let archive = stored().join(format!("{name}.tar.xz"));
    fs::create_dir(cluster.dir()).unwrap();
    run(cluster.dir(), "tar", &["-xf", archive.to_str().unwrap()]);
    cluster
}

/// The archive is `0.4.0` after `tests/data/upgrade.sh`.
#[test]
fn the_data_of_release_0_4_opens_once_release_0_5_has_upgraded_it() {
    assert_opens(unpack("0.4.0-by-0.5.0", 5), "0.4.0");
}

#[test]
fn older_directories_and_logs_are_refused_untouched() {
    let mut cluster = unpack("0.4.0", 5);
    assert_refused_untouched(&mut cluster, &["layoutVersion is 16", "release 0.5.0"]);

    // A finalization raises this number, and leaves the commands in the log.
    let file = cluster.dir().join("om/data/om/current/VERSION");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, text.replace("layoutVersion=16", "layoutVersion=17")).unwrap();
    assert_refused_untouched(
        &mut cluster,
        &["the log has commands of layout", "release 0.5.0"],
    );
}

fn assert_refused_untouched(cluster: &mut Cluster, words: &[&str]) {
    // `ozone up` writes the refusal to its log, and its process id to its lock.
    let is_data = |path: &Path| !path.ends_with("ozone.log") && !path.ends_with("up.lock");
    let files = |dir: &Path| -> BTreeMap<_, _> {
        let found = find(dir, &|path| path.is_file() && is_data(path));
        found
            .into_iter()
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect()
    };
    let before = files(cluster.dir());
    assert_refused(&cluster.try_start().unwrap_err(), words);
    let after = files(cluster.dir());
    let changed = before
        .keys()
        .chain(after.keys())
        .find(|path| before.get(*path) != after.get(*path));
    assert_eq!(changed, None);
}

/// `name` is that of the stored description.
pub(crate) fn assert_opens(mut cluster: Cluster, name: &str) -> Cluster {
    let stored = stored();
    let description = stored.join(format!("{name}.txt"));
    let paths = [
        stored.join("describe.sh"),
        binary(),
        cluster.dir().to_owned(),
        cluster.mountpoint(),
    ];
    let describe = paths.each_ref().map(|path| path.to_str().unwrap());
    let assert_unchanged = || {
        let (found, expected) = (
            run(&stored, "bash", &describe),
            fs::read_to_string(&description).unwrap(),
        );
        let differing = found.lines().zip(expected.lines()).find(|(a, b)| a != b);
        assert!(found == expected, "{name}: {differing:#?}");
    };

    cluster.restart();
    assert_unchanged();
    let site = format!("--conf={}", cluster.site_file().display());
    let status = cluster.ozone(&[&site, "admin", "upgrade", "status", "--json"]);
    let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
    if status["state"] != "FINALIZED" {
        let doctor = cluster.doctor();
        doctor.cures(&doctor.finds("upgrade_pending", &[]));
    }
    cluster.kill9();
    cluster.restart();
    assert_unchanged();

    for bucket in ["tree", "flat"] {
        let content = bytes(1, 200_000);
        write_durably(&cluster.bucket("vol", bucket).join("new"), &content).unwrap();
        let read = cluster.ozone(&["sh", "key", "cat", &format!("vol/{bucket}/new")]);
        assert!(read.stdout == content, "{bucket}");
        cluster.sh(&format!("snapshot delete vol/{bucket} flushed"));
    }
    cluster
}
