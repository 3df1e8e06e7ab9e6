//! `.snapshot` in each directory, and snapshots that are mounted by themselves.

use std::fs;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use ozone_tests::cluster::SecondMount;
use ozone_tests::shell::{errno, run};
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::{Value, json};

pub(crate) fn sh(dir: &Path, script: &str) -> String {
    run(dir, "sh", &["-ec", script])
}

pub(crate) fn mount(cluster: &Cluster, path: &str) -> SecondMount {
    let source = format!("{}:/{}/{path}", cluster.om_address(), cluster.volume());
    cluster.adopt(SecondMount::start(
        &source,
        tempfile::tempdir().unwrap(),
        "",
    ))
}

/// Creates a bucket of each layout, under the layout's name.
pub(crate) fn buckets(cluster: &Cluster) -> [(&'static str, PathBuf); 2] {
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    ["fso", "obs"].map(|layout| {
        cluster.sh(&format!(
            "bucket create {vol}/{layout} --layout {layout} --space-quota 10GB"
        ));
        (layout, cluster.mountpoint().join(&vol).join(layout))
    })
}

#[test]
fn each_directory_shows_the_snapshots_that_have_it() {
    let cluster = Cluster::shared();
    for (layout, bucket) in buckets(&cluster) {
        sh(&bucket, "mkdir .snapshot/early; mkdir -p a/b/c own/.snapshot; echo own >own/.snapshot/f; echo old >a/b/report
            mkdir .snapshot/monday; echo new >a/b/report; mkdir .snapshot/tuesday");
        let dir = bucket.join("a/b");
        assert_eq!(
            sh(&dir, "ls -A; ls .snapshot"),
            "c\nreport\nmonday\ntuesday\n"
        );
        assert_eq!(
            sh(
                &dir,
                "cp .snapshot/monday/report .; cat report .snapshot/*/report"
            ),
            "old\nold\nnew\n"
        );
        for missing in ["early", "none", "monday/.snapshot"] {
            assert_eq!(
                errno(dir.join(".snapshot").join(missing).metadata()),
                Errno::ENOENT
            );
        }
        assert_eq!(
            errno(fs::create_dir(dir.join(".snapshot/new"))),
            Errno::EROFS
        );
        assert_eq!(
            errno(fs::remove_dir(dir.join(".snapshot/monday"))),
            Errno::EROFS
        );
        assert_eq!(
            errno(fs::write(dir.join(".snapshot/monday/report"), "")),
            Errno::EROFS
        );
        // Other paths to the same directory do not move a working directory.
        let walk = "top=$PWD; cd a/b/.snapshot/monday/c; ls $top/.snapshot/monday/a/b/c; ls $top/a/.snapshot/monday/b/c; /bin/pwd -P";
        assert!(sh(&bucket, walk).ends_with("/a/b/.snapshot/monday/c\n"));
        assert_eq!(
            sh(
                &bucket,
                "cp -r own copy; cat own/.snapshot/f copy/.snapshot/f; rm -r own/.snapshot; cat .snapshot/monday/own/.snapshot/f"
            ),
            "own\nown\nown\n"
        );
        let home = mount(&cluster, &format!("{layout}/a/b"));
        assert_eq!(sh(home.path(), "cat .snapshot/tuesday/report"), "new\n");
        sh(&bucket, "rmdir .snapshot/monday");
        assert_eq!(sh(home.path(), "ls .snapshot"), "tuesday\n");
        assert_eq!(
            sh(
                &dir,
                "mkdir ../../.snapshot/monday; cat .snapshot/monday/report"
            ),
            "old\n"
        );
        assert_eq!(
            sh(
                &bucket,
                "rm -r a; mkdir -p a/b; cat a/b/.snapshot/tuesday/report"
            ),
            "new\n"
        );
        assert_eq!(
            errno(fs::create_dir(bucket.join(".snapshot/Bad name"))),
            Errno::EINVAL
        );
        assert_eq!(
            errno(fs::write(bucket.join(".snapshot/file"), "")),
            Errno::EROFS
        );
    }
}

#[test]
fn stored_entries_named_snapshot_can_be_copied_back() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    for (_, bucket) in buckets(&cluster) {
        sh(
            &bucket,
            "mkdir -p t/a/.snapshot t/b; echo a >t/a/.snapshot/f; echo b >t/b/.snapshot; mkdir .snapshot/first",
        );
        for lost in ["t/a/.snapshot t/b/.snapshot", "t"] {
            let script = format!(
                "rm -r {lost}; cp -r .snapshot/first/t .; cat t/a/.snapshot/f t/b/.snapshot"
            );
            assert_eq!(sh(&bucket, &script), "a\nb\n");
        }
        let replace = "ls .snapshot; mkdir new; touch new/f; mv -fT new .snapshot; ls .snapshot";
        assert_eq!(sh(&bucket.join("t"), replace), "first\nf\n");
    }
}

#[test]
fn a_renamed_directory_and_its_successor_both_show_its_past() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    sh(
        &bucket,
        "mkdir -p a/b/c; echo old >a/b/c/f; mkdir .snapshot/first; mv a/b moved; rm -r moved/c; mkdir moved/c a/b",
    );
    assert_eq!(
        sh(
            &bucket,
            "cat moved/.snapshot/first/c/f moved/c/.snapshot/first/f a/b/.snapshot/*/c/f"
        ),
        "old\nold\nold\n"
    );
    let ino = |dir: &str| sh(&bucket, &format!("stat -c %i {dir}/.snapshot/first"));
    assert_ne!(ino("moved"), ino("a/b"));
}

#[test]
fn a_user_needs_the_rights_of_the_past_and_manages_only_its_own_snapshots() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let may = |dir: &Path, command: &str| {
        let script = format!(
            "LC_ALL=C setpriv --reuid 65534 --regid 65534 --clear-groups {command} 2>&1 && echo allowed || true"
        );
        let output = sh(dir, &script);
        assert!(
            output.contains("allowed") || output.contains("Permission denied"),
            "{output}"
        );
        output.contains("allowed")
    };
    for (layout, bucket) in buckets(&cluster) {
        sh(&bucket, "umask 022; chmod 755 ..; chmod 777 .; mkdir -p a/b; touch a/f a/b/f; chmod 700 a; mkdir .snapshot/closed
            chmod 755 a; mkdir .snapshot/open");
        for dir in ["a", "a/b"].map(|it| bucket.join(it)) {
            sh(&dir, "ls -l .snapshot; cat .snapshot/closed/f");
            assert!(!may(&dir, "cat .snapshot/closed/f"), "{dir:?}");
            assert!(may(&dir, "cat .snapshot/open/f"), "{dir:?}");
        }
        assert!(!may(&bucket, "mkdir .snapshot/mine") && !may(&bucket, "rmdir .snapshot/open"));
        sh(&bucket, "chown 65534 .; sync .");
        assert!(
            may(&bucket, "mkdir .snapshot/mine") && may(&bucket, "rmdir .snapshot/open"),
            "{layout}"
        );
    }
}

#[test]
fn the_versions_of_a_file_are_its_distinct_contents() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let versions = |path: &str| -> Value {
        let listed: Vec<Value> =
            serde_json::from_str(&cluster.sh(&format!("snapshot versions {vol}/{path}"))).unwrap();
        listed
            .iter()
            .map(|it| json!([it["key"], it["snapshots"], it["current"]]))
            .collect()
    };
    let first = json!([".snapshot/one/d/f", ["one", "again"], false]);
    let second = |current| json!([".snapshot/two/d/f", ["two"], current]);
    for (layout, bucket) in buckets(&cluster) {
        sh(&bucket, "mkdir .snapshot/none d; echo 1 >d/f; mkdir .snapshot/one; chmod 600 d/f; mkdir .snapshot/again
            echo 2 >d/f; mkdir .snapshot/two");
        let path = format!("{layout}/d/f");
        assert_eq!(versions(&path), json!([first, second(true)]));
        if layout == "fso" {
            sh(&bucket, "mv d e; mv e/f e/g");
            assert_eq!(versions("fso/e/g"), json!([first, second(true)]));
        }
        sh(&bucket, "mkdir -p d; echo 3 >new; mv new d/f");
        assert_eq!(
            versions(&path),
            json!([first, second(false), ["d/f", [], true]])
        );
        sh(&bucket, "rm -r d");
        assert_eq!(versions(&path), json!([first, second(false)]));
        assert!(
            cluster
                .sh_refused(&format!("snapshot versions {vol}/{layout}/d"))
                .contains("neither")
        );
    }
}
