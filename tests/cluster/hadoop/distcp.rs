//! DistCp, in Hadoop's local job runner.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::java::java;
use ozone_tests::shell::run;
use ozone_tests::{DaemonOptions, Daemons};

const SIZES: [usize; 5] = [0, 100, 20_000, 300_000, (5 << 20) + 1];

/// Runs `distcp -update -delete`, and returns the numbers of copied and skipped files.
fn update(cluster: &Daemons, from: &str, to: &str) -> [usize; 2] {
    let scratch = cluster.dir().join("distcp").display().to_string();
    let output = java("contract")
        .env("JAVA_LOGLEVEL", "INFO")
        .arg("org.apache.hadoop.tools.DistCp")
        .arg("-Dfs.ofs.impl=org.apache.hadoop.fs.ozone.RootedOzoneFileSystem")
        .arg(format!("-Dhadoop.tmp.dir={scratch}"))
        .arg(format!("-Dmapreduce.jobtracker.staging.root.dir={scratch}"))
        .args(["-update", "-delete", from, to])
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{log}");
    let (_, counters) = log.rsplit_once("DistCp Counters").expect(&log);
    ["Files Copied=", "Files Skipped="].map(|name| {
        let value = counters
            .lines()
            .find_map(|line| line.trim().strip_prefix(name));
        value.map_or(0, |value| value.parse().unwrap())
    })
}

fn write_tree(root: &Path) {
    fs::create_dir_all(root.join("dir/empty")).unwrap();
    for len in SIZES {
        write_durably(&root.join(format!("dir/{len}")), &bytes(1, len)).unwrap();
    }
}

fn assert_equal_trees(one: &Path, other: &Path) {
    run(one, "diff", &["-r", ".", other.to_str().unwrap()]);
}

#[test]
#[ignore = "part of make conformance"]
fn a_second_update_from_another_filesystem_copies_nothing() {
    let cluster = Daemons::start(DaemonOptions::default());
    let source = cluster.dir().join("source");
    write_tree(&source);
    let from = format!("file://{}", source.display());
    let to = format!("{}/vol/target/tree", cluster.ofs().uri);
    assert_eq!(update(&cluster, &from, &to), [5, 0]);
    assert_eq!(update(&cluster, &from, &to), [0, 5]);
    assert_equal_trees(&source, &cluster.mountpoint().join("vol/target/tree"));
}

#[test]
#[ignore = "part of make conformance"]
fn an_update_between_buckets_copies_only_files_with_another_checksum() {
    let cluster = Daemons::start(DaemonOptions::default());
    let [source, target] = ["source", "target"].map(|name| cluster.bucket("vol", name));
    let [from, to] = ["source", "target"].map(|name| format!("{}/vol/{name}", cluster.ofs().uri));
    write_tree(&source);
    assert_eq!(update(&cluster, &from, &to), [5, 0]);
    assert_eq!(update(&cluster, &from, &to), [0, 5]);

    // Neither the length nor the time reveals this change.
    let changed = File::options()
        .write(true)
        .open(source.join("dir/300000"))
        .unwrap();
    changed.write_all_at(b"changed", 70_001).unwrap();
    changed.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    changed.sync_all().unwrap();
    drop(changed);
    fs::remove_file(source.join("dir/100")).unwrap();
    assert_eq!(update(&cluster, &from, &to), [1, 3]);
    assert_equal_trees(&source, &target);
}
