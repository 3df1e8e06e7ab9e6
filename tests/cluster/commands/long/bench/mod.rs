//! Smoke tests of `make bench`. They check the format of the tables, not the figures.

mod deployed;

use std::fs;
use std::path::Path;
use std::process::Command;

use ozone_tests::cluster::binary;

const ROWS: [&str; 17] = [
    "sequential write, fsync",
    "cold read",
    "cached re-read",
    "durable creates, 8 threads",
    "durable creates, 1 thread",
    "plain creates",
    "stat",
    "readdir",
    "unlink",
    "tar x",
    "git clone",
    "read small files, cached",
    "rename",
    "git status, second run",
    "find, second run",
    "ls -lR, second run",
    "rm -rf",
];

/// Header lines that describe the hardware, durability and replication of a run.
const HEADER: [&str; 5] = [
    "machine      ",
    "disk         ",
    "fsync        on",
    "cluster      replication ONE, datanodes 1",
    "cold         ",
];

const S3_ROWS: [&str; 10] = [
    "PUT 4 KiB, 1 client",
    "PUT 4 KiB, 16 clients",
    "GET 4 KiB, 1 client",
    "GET 4 KiB, 16 clients",
    "LIST with sizes",
    "DELETE, 16 clients",
    "multipart PUT",
    "large GET",
    "versioned PUT, same keys",
    "encrypted large GET",
];

#[test]
fn s3_is_measured_without_any_other_store() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .arg("--dir")
        .arg(dir.path())
        .args([
            "--only",
            "s3",
            "--rounds",
            "1",
            "--objects",
            "32",
            "--file-mib",
            "32",
        ])
        .output()
        .expect("ozone-bench starts: build it first: cargo build --workspace");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    for row in S3_ROWS {
        let line = text.lines().find(|line| line.starts_with(row));
        let line = line.unwrap_or_else(|| panic!("no row {row:?} in\n{text}"));
        let (_, figures) = line.split_at(28);
        let figures: Vec<&str> = figures.split_whitespace().collect();
        // Two rates, their ratio, and its range.
        let [raw, ours, ratio, _] = figures[..] else {
            panic!("{line}");
        };
        let [raw, ours, ratio] = [raw, ours, ratio].map(|figure| figure.parse::<f64>().unwrap());
        assert!(raw > 0.0 && ours > 0.0, "{line}");
        // On a busy machine, the ratio may round to 0.000.
        assert!(ratio > 0.0 || ours / raw < 0.001, "{line}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn aged_data_is_measured_beside_another_binary() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Command::new(binary().with_file_name("ozone-bench"));
    bench
        .arg("--dir")
        .arg(dir.path())
        .arg("--older")
        .arg(binary());
    let output = bench
        .args("--only aged --quick --aged-mib 1 --names 20".split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    for (row, columns) in [
        ("cold read, aged: datanode requests", 3),
        ("find in snapshots: peak MiB of the mount", 3),
        ("overwrites per second, during compaction", 1),
    ] {
        let figures = text
            .lines()
            .find_map(|line| line.strip_prefix(row))
            .unwrap_or_default();
        let figures: Vec<f64> = figures
            .split_whitespace()
            .map(|it| it.parse().unwrap())
            .collect();
        assert!(
            figures.len() == columns && figures[0] > 0.0,
            "{row}: {text}"
        );
    }
}

#[test]
fn a_mirror_a_restore_and_a_clone_are_measured_beside_rsync_and_cp() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .arg("--dir")
        .arg(dir.path())
        .args("--only protection --protected-files 200 --file-mib 16".split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    let figure = |row: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(row));
        let figure = rest.and_then(|it| it.split_whitespace().next()?.parse::<f64>().ok());
        figure.unwrap_or_else(|| panic!("no row {row:?} in\n{text}"))
    };
    for command in ["mirror round", "restore", "clone"] {
        assert!(figure(&format!("{command}: times as fast")).is_finite());
    }
    let sent = figure("1 MiB changed: MiB sent");
    assert!((1.0..=5.0).contains(&sent), "{text}");
    assert!(figure("clone: bytes stored") < 1.0, "{text}");
}

#[test]
fn a_light_user_is_measured_beside_floods() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .arg("--dir")
        .arg(dir.path())
        .args(["--only", "floods", "--quick"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    for row in [
        "PUT of 4 KiB",
        "paused uploads: PUT",
        "paused freon: GET",
        "40 idle sessions",
        "16 recent readers",
        "16 resting readers",
        "until all have found the leader",
    ] {
        assert!(text.contains(row), "no row {row:?} in\n{text}");
    }
}

#[test]
fn raft_oms_and_snapshots_are_measured() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .arg("--dir")
        .arg(dir.path())
        .args([
            "--only",
            "raft,oms,snapshots",
            "--seconds",
            "1",
            "--objects",
            "16",
        ])
        .args(["--names", "100", "--rounds", "1"])
        .output()
        .expect("ozone-bench starts: build it first: cargo build --workspace");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    assert!(text.contains("CreateKey + CommitKey"), "{text}");
    for (members, groups, clients) in [(1, 1, 1), (1, 1, 64), (1, 8, 1), (1, 8, 64), (3, 1, 64)] {
        let row = [members, groups, clients].map(|n: u32| n.to_string());
        let words = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        let rates = words.filter(|words| words.len() == 6 && words[..3] == row);
        let rates: Vec<f64> = rates.map(|words| words[3].parse().unwrap()).collect();
        assert!(
            matches!(rates[..], [rate] if rate > 0.0),
            "{row:?} in {text}"
        );
    }
    let names = text
        .lines()
        .find(|line| line.trim_start().starts_with("100 "));
    assert!(names.is_some(), "{text}");
}

#[test]
fn the_scale_benchmark_writes_a_row_and_a_point_for_each_size() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .current_dir(dir.path())
        .args(["--dir", ".", "--results", ".", "--only", "scale"])
        .args(["--keys", "1000,3000", "--om-memory-mib", "0"])
        .output()
        .expect("ozone-bench starts: build it first: cargo build --workspace");
    assert!(output.status.success(), "{output:?}");
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    let csv = read("scale.csv");
    let figures = |line: &str| line.split(',').map(|it| it.parse().unwrap()).collect();
    let rows: Vec<Vec<f64>> = csv.lines().skip(1).map(figures).collect();
    assert_eq!([rows[0][0], rows[1][0]], [1000.0, 3000.0]);
    assert!(rows.concat().iter().all(|it| it.is_finite()), "{csv}");
    let points = read("scale.svg").matches("<circle").count();
    assert_eq!(points, 2 * (rows[0].len() - 1));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn the_growth_benchmark_has_a_ratio_for_each_axis() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .arg("--dir")
        .arg(dir.path())
        .args(["--only", "growth", "--quick"])
        .output()
        .expect("ozone-bench starts: build it first: cargo build --workspace");
    let failed = String::from_utf8_lossy(&output.stderr).contains("has failed");
    assert!(output.status.success() && !failed, "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        text.matches("take and delete a snapshot").count(),
        4,
        "{text}"
    );
}

#[test]
fn the_benchmarks_measure_all_targets_and_clean_up() {
    let dir = tempfile::tempdir().unwrap();
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let output = Command::new(binary().with_file_name("ozone-bench"))
        .arg("--dir")
        .arg(dir.path())
        .arg("--sources")
        .arg(sources)
        .args(["--only", "big,durable,plain,tree", "--rounds", "2"])
        .args(["--file-mib", "4", "--durable-files", "16"])
        .args(["--plain-files", "20", "--tree-files", "30"])
        .output()
        .expect("ozone-bench starts: build it first: cargo build --workspace");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    for head in HEADER {
        let line = text.lines().find(|line| line.starts_with(head));
        assert!(line.is_some(), "no {head:?} in\n{text}");
    }
    for row in ROWS {
        let line = text.lines().find(|line| line.starts_with(row));
        let line = line.unwrap_or_else(|| panic!("no row {row:?} in\n{text}"));
        let figures: Vec<f64> = line[row.len()..]
            .split_whitespace()
            .filter_map(|word| word.parse().ok())
            .collect();
        // Three rates, two ratios, and an optional goal.
        assert!(figures.len() >= 5, "{line}");
        assert!(figures[..3].iter().all(|rate| *rate > 0.0), "{line}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(dir.path().to_str().unwrap()), "{mounts}");
}
