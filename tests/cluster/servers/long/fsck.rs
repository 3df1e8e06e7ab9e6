//! `ozone admin fsck` on clusters with lost, damaged and leaked blocks.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::{find, flip};
use ozone_tests::s3::S3;
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Too large to be stored inline.
const SIZE: usize = 100_000;
const NO_GRACE: [(&str, &str); 2] = [
    ("ozone.om.freed.block.grace", "0s"),
    ("ozone.block.deleting.service.interval", "100ms"),
];

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn fsck(options: &str) -> Vec<&str> {
    [words("admin fsck --json"), words(options)].concat()
}

#[track_caller]
fn report(output: &Output, code: i32) -> Value {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the affected paths, which must all be in `state`.
#[track_caller]
fn paths<'a>(report: &'a Value, state: &str) -> Vec<&'a str> {
    let affected = report["affected"].as_array().unwrap();
    assert!(affected.iter().all(|it| it["state"] == state), "{report:#}");
    affected
        .iter()
        .map(|it| it["path"].as_str().unwrap())
        .collect()
}

/// Renames files while `check` runs.
fn without(files: &[PathBuf], check: impl FnOnce()) {
    let hidden = |file: &Path| file.with_extension("hidden");
    files
        .iter()
        .for_each(|it| fs::rename(it, hidden(it)).unwrap());
    check();
    files
        .iter()
        .for_each(|it| fs::rename(hidden(it), it).unwrap());
}

/// Writes a key, and returns its block file on each datanode.
fn put(cluster: &Daemons, key: &str, size: usize) -> [PathBuf; 3] {
    let source = cluster.dir().join("source");
    fs::write(&source, bytes(1, size)).unwrap();
    cluster.succeed(&["sh", "key", "put", key, source.to_str().unwrap()]);
    cluster.succeed(&["admin", "fsck", "--settle=2m", key]);
    let info = cluster.succeed(&["sh", "key", "info", key]);
    let block = BlockLocation::parse_all(&info).remove(0);
    [1, 2, 3].map(|n| block.file(&cluster.data_dir(n)).unwrap())
}

#[test]
fn every_kind_of_file_is_named_when_its_blocks_are_lost() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (dir, data) = (cluster.bucket("vol", "tree"), bytes(1, SIZE));
    fs::create_dir_all(dir.join("dir/sub")).unwrap();
    write_durably(&dir.join("old"), &data).unwrap();
    cluster.sh("snapshot create /vol/tree snap");
    fs::remove_file(dir.join("old")).unwrap();
    for name in ["dir/sub/file", "orphan", "deleted"] {
        write_durably(&dir.join(name), &data).unwrap();
    }
    fs::hard_link(dir.join("dir/sub/file"), dir.join("sparse-not")).unwrap();
    let orphan = File::open(dir.join("orphan")).unwrap();
    fs::remove_file(dir.join("orphan")).unwrap();
    fs::remove_file(dir.join("deleted")).unwrap();
    let sparse = File::create(dir.join("sparse")).unwrap();
    (0..25).for_each(|n| sparse.write_all_at(&data, n << 20).unwrap());
    sparse.sync_all().unwrap();
    cluster.sh("bucket link /vol/tree /vol/link");
    cluster.sh("bucket create --enforcegdpr=true /vol/tree-gdpr");
    write_durably(&dir.with_file_name("tree-gdpr/file"), &data).unwrap();
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/flat", b"").status, 200);
    for key in ["/flat/a/b", "/flat/ab"] {
        assert_eq!(s3.call("PUT", key, &data).status, 200);
    }
    let begun = s3.call_with_query("POST", ("/flat/big", &[("uploads", "")]), b"");
    let upload = begun.element("UploadId");
    for number in ["1", "2"] {
        let query = [("partNumber", number), ("uploadId", upload)];
        assert_eq!(
            s3.call_with_query("PUT", ("/flat/big", &query), &data)
                .status,
            200
        );
    }
    let site = cluster.site_file();
    let run = |options: &str, code| {
        let options = format!("--conf {} {options}", site.display());
        report(&cluster.ozone(&fsck(&options)), code)
    };
    // The OM has not opened the snapshot yet.
    let of_snapshot =
        |path: &Path| path.ends_with("CURRENT") && path.iter().any(|it| it == "snapshots");
    without(&find(cluster.dir(), &of_snapshot), || {
        let found = run("--settle=2m", 2);
        assert!(paths(&found, "UNREADABLE")[0].starts_with("/vol/tree/.snapshot/"));
        assert!(found["error"].is_null(), "{found}");
    });
    // The mount releases a closed file in the background.
    wait_for(TIMEOUT, || {
        let found = run("--deep --settle=2m", 0);
        (found["files"] == 10)
            .then_some(())
            .ok_or(found.to_string())
    });

    let all = [
        "/s3v/flat/a/b",
        "/s3v/flat/ab",
        &format!("/s3v/flat/big (part 1 of upload {upload})"),
        &format!("/s3v/flat/big (part 2 of upload {upload})"),
        "/vol/tree-gdpr/file",
        &format!(
            "/vol/tree/#{} (unlinked and open)",
            orphan.metadata().unwrap().ino()
        ),
        "/vol/tree/.snapshot/snap/old",
        "/vol/tree/dir/sub/file",
        "/vol/tree/sparse",
        "/vol/tree/sparse-not",
    ];
    let is_block = |path: &Path| path.extension().is_some_and(|end| end == "block");
    without(&find(cluster.dir(), &is_block), || {
        for (options, expected) in [
            ("", 0..10),
            ("--rate=50", 0..10),
            ("--max-listed=2", 0..2),
            ("/s3v/flat/a", 0..1),
            ("/vol", 4..10),
            ("/vol/link", 5..10),
            ("/vol/tree/.snapshot", 6..7),
            ("/vol/tree/.snapshot/snap/old", 6..7),
            ("/vol/tree/dir", 7..8),
            ("/vol/tree/sparse", 8..9),
        ] {
            let found = run(&format!("--settle=0s {options}"), 2);
            assert_eq!(paths(&found, "UNREADABLE"), all[expected], "{options}");
        }
        let paged = run("--settle=0s --rate=50 /vol/tree/sparse", 2);
        assert_eq!([&paged["files"], &paged["unreadableExtents"]], [1, 25]);
    });
    write_durably(&dir.join("inline"), b"small").unwrap();
    assert_eq!(run("/vol/tree/inline", 0)["bytes"], 5);
    assert_eq!(run("/vol/tree/absent", 3)["status"], "INCOMPLETE");
    assert_eq!(cluster.ozone(&fsck("--rate=0")).status.code(), Some(3));
}

#[test]
fn faults_of_one_replica_and_leaks_are_found_on_a_secure_cluster() {
    let mut options = DaemonOptions::default();
    options.properties.extend(NO_GRACE);
    options.properties.push(("ozone.security.enabled", "true"));
    let mut cluster = Daemons::new(options);
    cluster.start_secure_scm();
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    (1..=3).for_each(|n| cluster.start_one(Daemon::Datanode(n)));
    cluster.succeed(&words("sh volume create /vol"));
    cluster.succeed(&words("sh bucket create /vol/bucket"));
    let keys = ["/vol/bucket/large", "/vol/bucket/small"];
    let (large, small) = (
        put(&cluster, keys[0], 17 << 20),
        put(&cluster, keys[1], SIZE),
    );
    let run = |options: &str, code| report(&cluster.ozone(&fsck(options)), code);

    File::options()
        .write(true)
        .open(&small[1])
        .unwrap()
        .set_len(10)
        .unwrap();
    flip(&large[0], (17 << 20) - 1);
    let found = run("--settle=0s", 1);
    assert_eq!(paths(&found, "UNDER_REPLICATED"), [keys[1]]);
    assert_eq!(found["affected"][0]["replicas"], 2);
    assert_eq!(
        paths(&run("--deep --settle=2m /vol/bucket/small", 1), "REPAIRED"),
        [keys[1]]
    );
    assert_eq!(paths(&run("--deep --settle=2m", 1), "REPAIRED"), [keys[0]]);
    run("--deep --settle=2m", 0);

    leaks_are_deleted_only_while_all_files_are_readable(&cluster, &small);

    let ann = cluster.dir().join("ann.pem").display().to_string();
    cluster.succeed(&["admin", "cert", "client", "ann", &ann]);
    let refused = run(
        &format!("--set ozone.security.client.certificate.file={ann}"),
        3,
    );
    assert!(
        refused["error"]
            .to_string()
            .contains("not an administrator"),
        "{refused}"
    );

    cluster.signal(Daemon::Datanode(3), Signal::SIGSTOP);
    assert_eq!(
        paths(&run("--deep --settle=0s", 1), "UNDER_REPLICATED"),
        keys
    );
    cluster.kill9(Daemon::Datanode(3));
    let found = report(&cluster.ozone(&fsck("--settle=0s")), 1);
    assert_eq!(paths(&found, "UNDER_REPLICATED"), keys);
}

/// `block` has the files of any block.
fn leaks_are_deleted_only_while_all_files_are_readable(cluster: &Daemons, block: &[PathBuf; 3]) {
    let run = |options: &str| report(&cluster.ozone(&fsck(options)), 1);
    let on_one = block[0].with_file_name("7.block");
    let on_two = [0, 1].map(|n| block[n].with_file_name("8.block"));
    for file in on_two.iter().chain([&on_one]) {
        fs::write(file, "stray").unwrap();
    }
    let found = run("");
    assert_eq!(
        [&found["unreferencedBlocks"], &found["leakedBlocks"]],
        [2, 2]
    );
    without(block, || {
        let refused = report(&cluster.ozone(&fsck("--delete-leaked --settle=0s")), 2);
        assert_eq!(
            [&refused["leakedBlocks"], &refused["deletedBlocks"]],
            [2, 0]
        );
    });
    let id = found["unreferenced"][0]["block"].as_str().unwrap();
    // SCM may have closed it already.
    cluster.ozone(&["admin", "container", "close", id.trim_end_matches("/7")]);
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&fsck("--delete-leaked"));
        let is_stored = on_two.iter().chain([&on_one]).any(|it| it.exists());
        (output.status.success() && !is_stored)
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
}

#[test]
fn a_clone_of_a_snapshot_with_one_copy_gets_the_three_of_its_bucket() {
    let cluster = Daemons::start(DaemonOptions {
        datanodes: 3,
        ..DaemonOptions::default()
    });
    let run = |line: &str| cluster.succeed(&words(line));
    let source = cluster.dir().join("source");
    fs::write(&source, bytes(1, SIZE)).unwrap();
    run("sh volume create /vol");
    run("sh bucket create -t RATIS -r ONE /vol/bucket");
    run(&format!("sh key put /vol/bucket/key {}", source.display()));
    run("sh snapshot create /vol/bucket monday");
    run("sh key delete /vol/bucket/key");
    run("sh bucket set-replication-config -t RATIS -r THREE --wait /vol/bucket");
    run("sh bucket clone /vol/bucket monday /vol/clone");
    wait_for(TIMEOUT, || {
        let info = run("sh key info /vol/clone/key");
        assert!(info.contains("THREE"), "{info}");
        let block = BlockLocation::parse_all(&info).remove(0);
        let files = (1..=3).flat_map(|n| block.file(&cluster.data_dir(n)));
        (files.count() == 3).then_some(()).ok_or(info)
    });
}

#[test]
fn a_check_survives_a_failover_and_finds_a_key_that_moves_behind_it() {
    let mut cluster = Daemons::with_oms(DaemonOptions::default(), 3);
    cluster.succeed(&words("sh volume create /vol"));
    cluster.succeed(&words("sh bucket create --layout OBJECT_STORE /vol/bucket"));
    put(&cluster, "/vol/bucket/deleted", SIZE);
    cluster.succeed(&words("sh key delete /vol/bucket/deleted"));
    cluster.succeed(&words("freon ockg -v vol -b bucket -p m -n 50 -s 0"));
    let (lost, leader) = (put(&cluster, "/vol/bucket/z", SIZE), cluster.om_leader());
    without(&lost, || {
        let mut command = cluster.command(&fsck("--rate=7 --settle=0s /vol/bucket"));
        let mut check = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut progress = BufReader::new(check.stderr.take().unwrap()).lines();
        assert!(progress.any(|line| line.unwrap().starts_with("Checked")));
        let pid = nix::unistd::Pid::from_raw(check.id().cast_signed());
        ozone_tests::signal::kill(pid, Signal::SIGSTOP).unwrap();
        cluster.kill9(Daemon::OmNode(leader));
        let renamed = cluster.ozone(&words("sh key rename /vol/bucket z a"));
        nix::sys::signal::kill(pid, Signal::SIGCONT).unwrap();
        let output = check.wait_with_output().unwrap();
        assert!(renamed.status.success(), "{renamed:?}");
        assert_eq!(paths(&report(&output, 2), "UNREADABLE"), ["/vol/bucket/a"]);
    });
    // A new leader purges at once, and then waits for a whole grace period.
    wait_for(TIMEOUT, || {
        let found = report(&cluster.ozone(&fsck("")), 0);
        (found["blocksAwaitingDeletion"] == 1)
            .then_some(())
            .ok_or(found.to_string())
    });
}

/// Runs a slow check until its `state` has `text`.
fn kill_once_saved(options: &str, state: &Path, text: &str) {
    let mut slow = std::process::Command::new(ozone_tests::cluster::binary());
    slow.args(fsck(options)).arg("--rate=10");
    let mut slow = slow.stdout(Stdio::null()).spawn().unwrap();
    wait_for(TIMEOUT, || {
        let saved = fs::read(state).unwrap_or_default();
        let has_text = String::from_utf8_lossy(&saved).contains(text);
        has_text.then_some(()).ok_or("not saved".to_owned())
    });
    slow.kill().unwrap();
    slow.wait().unwrap();
}

#[test]
fn a_killed_check_resumes_with_its_findings_unless_its_path_was_replaced() {
    let cluster = Cluster::start(ClusterOptions::default());
    let dir = cluster.bucket("vol", "tree");
    write_durably(&dir.join("00-lost"), &bytes(1, SIZE)).unwrap();
    (1..200).for_each(|n| write_durably(&dir.join(format!("{n:03}-small")), b"").unwrap());
    let (site, state) = (cluster.site_file(), cluster.dir().join("state"));
    let options = format!(
        "--conf {} --settle=0s --resume {}",
        site.display(),
        state.display()
    );
    let is_block = |path: &Path| path.extension().is_some_and(|end| end == "block");
    let replicas = find(cluster.dir(), &is_block);
    without(&replicas, || {
        kill_once_saved(&options, &state, "00-lost");
    });
    let refused = report(&cluster.ozone(&fsck(&format!("{options} --deep"))), 3);
    assert!(
        refused["error"]
            .to_string()
            .contains("belongs to the check of")
    );
    // The blocks are back, so only the saved state has this finding.
    let found = report(&cluster.ozone(&fsck(&options)), 2);
    assert_eq!(paths(&found, "UNREADABLE"), ["/vol/tree/00-lost"]);
    assert!(found["files"] == 200 && found["extents"] == 1, "{found}");
    assert!(!state.exists());
    report(&cluster.ozone(&fsck(&options)), 0);
    // No block counts twice. Meanwhile the OM may add a block of its own, and that of the start's probe may be deleted.
    let replicas = [replicas, find(cluster.dir(), &is_block)].concat();
    let blocks =
        std::collections::BTreeSet::from_iter(replicas.iter().map(|path| path.file_name()));
    assert!(
        (1..=blocks.len() as u64).contains(&found["blocks"].as_u64().unwrap()),
        "{found}: {blocks:?}"
    );

    let options = format!("{options} /vol/tree/.snapshot/nightly");
    report(&cluster.ozone(&fsck(&options)), 3);
    assert!(!state.exists(), "a wrong path blocks the right one");
    cluster.sh("snapshot create vol/tree nightly");
    kill_once_saved(&options, &state, "small");
    cluster.sh("snapshot delete vol/tree nightly");
    cluster.sh("snapshot create vol/tree nightly");
    let refused = report(&cluster.ozone(&fsck(&options)), 3);
    assert!(refused["error"].to_string().contains("has been replaced"));
}

#[test]
fn concurrent_changes_raise_no_alarm() {
    let cluster = Daemons::start(DaemonOptions {
        properties: NO_GRACE.to_vec(),
        ..DaemonOptions::default()
    });
    let dir = cluster.bucket("vol", "bucket");
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        let writer = scope.spawn(|| {
            while !stop.load(Ordering::Acquire) {
                let n = written.fetch_add(1, Ordering::Relaxed);
                let size = [100, SIZE, 2 << 20][n as usize % 3];
                write_durably(&dir.join("new"), &vec![1; size]).unwrap();
                fs::rename(dir.join("new"), dir.join((n % 4).to_string())).unwrap();
                let line = match n % 8 {
                    2 => "sh snapshot create /vol/bucket snap",
                    5 => "sh snapshot delete /vol/bucket snap",
                    // Each run has its own block, and frees that of the last run.
                    _ => "freon ockg -v vol -b bucket -p key -n 1 -s 100000",
                };
                cluster.succeed(&words(line));
            }
        });
        while written.load(Ordering::Relaxed) < 16 && !writer.is_finished() {
            let found = report(&cluster.ozone(&fsck("--deep --rate=300 --settle=2m")), 0);
            assert_eq!(found["unreferencedBlocks"], 0, "{found:#}");
        }
    });
}
