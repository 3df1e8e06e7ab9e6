//! The journal announces a file once, when its writer has closed it.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, ozone_fs};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const LAYOUTS: [&str; 2] = ["fso", "obs"];

/// Creates the bucket `LAYOUT` in the volume of the test, and returns its path in the mount.
fn bucket(cluster: &Cluster, layout: &str) -> PathBuf {
    let vol = cluster.volume();
    let volume = cluster.mountpoint().join(&vol);
    fs::create_dir_all(&volume).unwrap();
    cluster.sh(&format!("bucket create --layout {layout} {vol}/{layout}"));
    volume.join(layout)
}

/// Returns the name and these `fields` of each write in the output of `ozone history --json`.
pub(crate) fn writes(history: &str, fields: &[&str]) -> Vec<String> {
    let entries = history
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).unwrap());
    let show = |entry: Value| {
        let name = entry["path"].as_str().unwrap().rsplit('/').next().unwrap();
        let values = fields
            .iter()
            .map(|field| format!(" {}", entry[*field]).replace('"', ""));
        format!("{name}{}", String::from_iter(values))
    };
    entries
        .filter(|it| it["operation"] == "write")
        .map(show)
        .collect()
}

/// Waits until the bucket has had exactly these writes, in any order.
fn await_writes(cluster: &Cluster, layout: &str, fields: &[&str], expected: &[impl AsRef<str>]) {
    let mut expected = Vec::from_iter(expected.iter().map(AsRef::as_ref));
    expected.sort_unstable();
    let bucket = format!("/{}/{layout}", cluster.volume());
    wait_for(TIMEOUT, || {
        let history = cluster.succeed(&["history", "--json", &bucket]);
        let mut found = writes(&history, fields);
        found.sort_unstable();
        let is_complete = found.len() >= expected.len();
        assert!(
            !is_complete || found == expected,
            "{layout}: {found:?}, expected {expected:?}"
        );
        is_complete
            .then_some(())
            .ok_or(format!("{layout}: {found:?}"))
    });
}

pub(crate) fn write_and_sync(path: PathBuf) -> File {
    let mut file = File::create(path).unwrap();
    file.write_all(b"synced").unwrap();
    file.sync_all().unwrap();
    file
}

#[test]
fn each_way_to_change_a_file_is_announced_once_after_its_close() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let input = cluster.scratch().join("input");
    fs::write(&input, "old").unwrap();
    for layout in LAYOUTS {
        let (dir, mut expected) = (bucket(&cluster, layout), Vec::new());
        for name in ["unchanged", "emptied", "appended", "truncated", "mapped"] {
            cluster.sh(&format!(
                "key put {vol}/{layout}/old-{name} {}",
                input.display()
            ));
            expected.push(format!("old-{name} 3"));
        }
        let _still_open = write_and_sync(dir.join("open"));
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mount/finished.py");
        let finished = run(&dir, "python3", &[script, layout]);
        expected.extend(finished.lines().map(str::to_owned));
        await_writes(&cluster, layout, &["size"], &expected);
        // A surplus entry would precede this one.
        drop(write_and_sync(dir.join("last")));
        expected.push("last 6".to_owned());
        await_writes(&cluster, layout, &["size"], &expected);
    }
}

#[test]
fn a_file_is_announced_for_its_writer_beside_a_reader_and_after_a_chmod() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    for layout in LAYOUTS {
        let dir = bucket(&cluster, layout);
        for open in [dir.parent().unwrap(), &dir] {
            fs::set_permissions(open, fs::Permissions::from_mode(0o777)).unwrap();
        }
        let log = dir.join("log");
        drop(write_and_sync(log.clone()));
        fs::set_permissions(&log, fs::Permissions::from_mode(0o666)).unwrap();
        let (fields, first) = (["user", "host", "interface"], "log root 127.0.0.1 mount");
        await_writes(&cluster, layout, &fields, &[first]);
        let _reader = File::open(&log).unwrap();
        let script = "echo more >>log; exec 3>own; chmod 0 own; echo text >&3";
        let user = ["--reuid=daemon", "--regid=daemon", "--clear-groups"];
        run(
            &dir,
            "setpriv",
            &[&user[..], &["sh", "-c", script]].concat(),
        );
        let expected = [
            first,
            "log daemon 127.0.0.1 mount",
            "own daemon 127.0.0.1 mount",
        ];
        await_writes(&cluster, layout, &fields, &expected);
    }
}

#[test]
fn a_draft_that_another_mount_removes_was_created_by_its_writer() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let dir = bucket(&cluster, "obs");
    cluster.sh(&format!("bucket update {vol}/obs --undelete 1d"));
    for open in [dir.parent().unwrap(), &dir] {
        fs::set_permissions(open, fs::Permissions::from_mode(0o777)).unwrap();
    }
    let mut writer = Command::new("setpriv")
        .args("--reuid=daemon --regid=daemon --clear-groups tee log".split(' '))
        .current_dir(&dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    writer.stdin.as_ref().unwrap().write_all(b"line").unwrap();
    let other = cluster.mount_again();
    let log = other.path().join(format!("{vol}/obs/log"));
    wait_for(TIMEOUT, || {
        let found = fs::read_to_string(&log).map_err(|it| it.to_string())?;
        (found == "line").then_some(()).ok_or(found)
    });
    fs::remove_file(log).unwrap();
    writer.wait().unwrap();
    let history = cluster.succeed(&["history", "--json", &format!("/{vol}/obs/log")]);
    let changes = Vec::from_iter(history.lines().map(|line| {
        let entry: Value = serde_json::from_str(line).unwrap();
        format!("{} {}", entry["operation"], entry["user"]).replace('"', "")
    }));
    assert_eq!(changes, ["create daemon", "delete root"]);
}

#[test]
fn the_synced_file_of_a_killed_mount_is_announced() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let mut mount = cluster.mount_again();
    let _open = LAYOUTS.map(|layout| {
        bucket(&cluster, layout);
        let mut file = write_and_sync(mount.path().join(cluster.volume()).join(layout).join("log"));
        file.write_all(b" and more").unwrap();
        file.sync_all().unwrap();
        file
    });
    mount.kill9();
    for layout in LAYOUTS {
        await_writes(&cluster, layout, &["size", "user"], &["log 15 root"]);
    }
}

#[test]
fn small_files_are_announced_without_a_request_of_their_own() {
    const FILES: usize = 300;
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let dir = bucket(&cluster, "fso");
    let ops = ["Batch", "Create", "Commit", "Release"];
    let fill = |dir: &std::path::Path| {
        (0..FILES).for_each(|n| fs::write(dir.join(n.to_string()), "text").unwrap());
        File::open(dir).unwrap().sync_all().unwrap();
    };
    let filled = crate::queued_names::within_requests(&cluster, &dir, (&ops, 30), fill);
    wait_for(TIMEOUT, || {
        let history = cluster.succeed(&["history", "--json", filled.to_str().unwrap()]);
        match writes(&history, &[]).len() {
            FILES => Ok(()),
            count => Err(format!("{count} writes")),
        }
    });
}

#[test]
fn the_other_interfaces_announce_each_upload_append_and_truncation_with_its_origin() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    bucket(&cluster, "fso");
    let (web, link) = (format!("/{vol}/fso/web"), cluster.unique("link"));
    let hdfs = cluster.webhdfs();
    hdfs.write(&web, b"one");
    hdfs.append(&web, b"two");
    let appended = ozone_fs::fs_with(&cluster, &["-appendToFile", "-", &web], b"three");
    assert!(appended.status.success(), "{appended:?}");
    hdfs.ok(&format!("POST {web}?op=TRUNCATE&newlength=2"));
    let s3 = S3::of(&cluster, "root");
    cluster.sh(&format!("bucket link {vol}/fso s3v/{link}"));
    assert_eq!(
        s3.call("PUT", &format!("/{link}/object"), b"text").status,
        200
    );
    let expected = [
        "web 3 root 127.0.0.1 httpfs",
        "web 6 root 127.0.0.1 httpfs",
        "web 11 root 127.0.0.1 shell",
        "web 2 root 127.0.0.1 httpfs",
        "object 4 root 127.0.0.1 s3",
    ];
    await_writes(
        &cluster,
        "fso",
        &["size", "user", "host", "interface"],
        &expected,
    );
}
