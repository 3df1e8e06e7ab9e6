//! The long tests of [`crate::daemons`].

use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::bytes;
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const MIB: usize = 1 << 20;
/// Total number of 1 MiB records, and the number written before the kill.
const RECORDS: usize = 24;
const RECORDS_BEFORE: usize = 6;
/// The mount commits a closed small file within two seconds; this adds a margin.
const WRITE_BACK_DELAY: Duration = Duration::from_secs(3);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(90);

/// A process that writes its stdin to the cluster. If the test held the file open itself, a restarted server would
/// inherit the descriptor and deadlock at exec, because the close flushes to that server.
struct Writer {
    child: Child,
    content: Vec<u8>,
}

impl Writer {
    /// Writes a file of the mount, each record fsynced.
    fn to_mount(path: &Path, seed: u64) -> Self {
        let mut dd = Command::new("dd");
        dd.args(["bs=1M", "iflag=fullblock", "oflag=dsync", "conv=excl"]);
        dd.arg(format!("of={}", path.display()));
        Self::start(dd, seed)
    }

    /// Puts a key.
    fn to_key(cluster: &Daemons, key: &str, seed: u64) -> Self {
        Self::start(
            cluster.command(&["sh", "key", "put", key, "/dev/stdin"]),
            seed,
        )
    }

    /// Spawns the process and feeds it the first records.
    fn start(mut command: Command, seed: u64) -> Self {
        let child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.expect("start the writer");
        let content = bytes(seed, RECORDS * MIB);
        let input = child.stdin.as_mut().unwrap();
        input.write_all(&content[..RECORDS_BEFORE * MIB]).unwrap();
        Self { child, content }
    }

    /// Feeds the remaining records in the background.
    fn finish_in_background(mut self) -> JoinHandle<Vec<u8>> {
        std::thread::spawn(move || {
            let mut input = self.child.stdin.take().unwrap();
            let fed = input.write_all(&self.content[RECORDS_BEFORE * MIB..]);
            drop(input);
            let output = self.child.wait_with_output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{}: {error}", output.status);
            fed.expect("feed the writer");
            self.content
        })
    }
}

fn assert_same(found: &[u8], expected: &[u8], what: &str) {
    assert_eq!(found.len(), expected.len(), "length of {what}");
    let differs = found.iter().zip(expected).position(|(a, b)| a != b);
    assert_eq!(differs, None, "first byte that differs in {what}");
}

/// Fetches a key with `ozone sh`.
fn get(cluster: &Daemons, key: &str) -> Vec<u8> {
    let target = cluster.dir().join("fetched");
    cluster.succeed(&["sh", "key", "get", "--force", key, target.to_str().unwrap()]);
    fs::read(target).unwrap()
}

/// Verifies every file through a fresh mount and through the shell.
fn assert_all_readable(cluster: &mut Daemons, files: &[(PathBuf, Vec<u8>)]) {
    cluster.stop(Daemon::Mount);
    cluster.start_one(Daemon::Mount);
    for (path, content) in files {
        let name = path.display().to_string();
        assert_same(&fs::read(path).unwrap(), content, &name);
        let key = path.strip_prefix(cluster.mountpoint()).unwrap();
        assert_same(&get(cluster, key.to_str().unwrap()), content, &name);
    }
}

/// Waits until datanode `late` has the same data for all files as datanode `other`.
fn wait_until_caught_up(
    cluster: &Daemons,
    late: usize,
    other: usize,
    files: &[(PathBuf, Vec<u8>)],
) {
    let key_of = |path: &Path| {
        path.strip_prefix(cluster.mountpoint())
            .unwrap()
            .display()
            .to_string()
    };
    let locations: Vec<_> = files
        .iter()
        .flat_map(|(path, _)| {
            BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", &key_of(path)]))
        })
        .collect();
    assert!(!locations.is_empty(), "no file has blocks");
    let (late, other) = (cluster.data_dir(late), cluster.data_dir(other));
    wait_for(CATCH_UP_TIMEOUT, || {
        let missing = locations
            .iter()
            .find(|location| location.read(&late) != location.read(&other));
        missing.map_or(Ok(()), |location| {
            Err(format!("{} lacks {location:?}", late.display()))
        })
    });
}

#[test]
fn two_of_three_datanodes_write_and_read_and_the_third_catches_up() {
    let mut cluster = Daemons::start(DaemonOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let mut files = Vec::new();
    for victim in 1..=3 {
        let (file, key) = (format!("file-{victim}"), format!("key-{victim}"));
        let seed = victim as u64;
        let writer = Writer::to_mount(&bucket.join(&file), seed);
        let put = Writer::to_key(&cluster, &format!("vol/bucket/{key}"), 100 + seed);
        cluster.kill9(Daemon::Datanode(victim));
        let (writing, putting) = (writer.finish_in_background(), put.finish_in_background());
        files.push((
            bucket.join(file),
            writing.join().expect("the write completes"),
        ));
        files.push((bucket.join(key), putting.join().expect("the put completes")));
        assert_all_readable(&mut cluster, &files);
        cluster.start_one(Daemon::Datanode(victim));
        wait_until_caught_up(&cluster, victim, victim % 3 + 1, &files);
    }
    // The last datanode has caught up, so it can serve all reads alone.
    cluster.kill9(Daemon::Datanode(1));
    cluster.kill9(Daemon::Datanode(2));
    assert_all_readable(&mut cluster, &files);
}

/// Writes while `server` is killed and restarted, then verifies all files.
fn outage(cluster: &mut Daemons, server: Daemon) {
    let bucket = cluster.bucket("vol", "bucket");
    let before = bucket.join(format!("before-{server}"));
    fs::write(&before, b"old").unwrap();
    let during = bucket.join(format!("during-{server}"));
    let writer = Writer::to_mount(&during, 7);
    cluster.kill9(server);
    let writing = writer.finish_in_background();
    cluster.start_one(server);
    let content = writing.join().expect("the write completes");
    let after = bucket.join(format!("after-{server}"));
    fs::write(&after, bytes(8, MIB)).unwrap();
    let files = [
        (before, b"old".to_vec()),
        (during, content),
        (after, bytes(8, MIB)),
    ];
    // Verify through the surviving mount, then through a new one.
    for (path, content) in &files {
        assert_same(
            &fs::read(path).unwrap(),
            content,
            &path.display().to_string(),
        );
    }
    assert_all_readable(cluster, &files);
}

#[test]
fn a_mount_outlives_kills_of_om_and_scm() {
    let mut cluster = Daemons::start(DaemonOptions::default());
    for server in [Daemon::Om, Daemon::Scm, Daemon::Om] {
        outage(&mut cluster, server);
        let bucket = cluster.bucket("vol", "bucket");
        cluster.succeed(&["sh", "bucket", "update", "vol/bucket", "--undelete", "off"]);
        fs::remove_dir_all(bucket).unwrap();
    }
    cluster.stop_all();
}

#[test]
fn mount_and_shell_see_the_same_bytes() {
    let mut cluster = Daemons::start(DaemonOptions::single_replica());
    let bucket = cluster.bucket("vol", "bucket");
    for (n, size) in [0, 1, 4 << 10, 16 << 10, (16 << 10) + 1, 70 * MIB + 13]
        .into_iter()
        .enumerate()
    {
        let content = bytes(n as u64, size);
        let local = cluster.dir().join("local");
        fs::write(&local, &content).unwrap();
        let key = format!("vol/bucket/put-{size}");
        cluster.succeed(&["sh", "key", "put", &key, local.to_str().unwrap()]);
        assert_same(
            &fs::read(cluster.mountpoint().join(&key)).unwrap(),
            &content,
            &key,
        );
        fs::write(bucket.join(format!("written-{size}")), &content).unwrap();
        let key = format!("vol/bucket/written-{size}");
        assert_same(&get(&cluster, &key), &content, &key);
    }
    cluster.stop_all();
}

#[test]
fn small_files_are_committed_while_a_datanode_is_paused() {
    let mut cluster = Daemons::start(DaemonOptions::single_replica());
    let bucket = cluster.bucket("vol", "bucket");
    let pid = i32::try_from(cluster.pid(Daemon::Datanode(1))).unwrap();
    kill(Pid::from_raw(pid), Signal::SIGSTOP).unwrap();
    // The mount's write-back of this file blocks on the paused datanode.
    let mut dd = Command::new("dd");
    dd.args(["bs=1M", "iflag=fullblock"]);
    dd.arg(format!("of={}", bucket.join("large").display()));
    let mut large = Writer::start(dd, 1);
    std::thread::sleep(WRITE_BACK_DELAY);
    fs::write(bucket.join("small"), "content").unwrap();
    std::thread::sleep(WRITE_BACK_DELAY * 4);
    cluster.kill9(Daemon::Mount);
    kill(Pid::from_raw(pid), Signal::SIGCONT).unwrap();
    large.child.wait().unwrap();
    umount2(&cluster.mountpoint(), MntFlags::MNT_DETACH).unwrap();
    cluster.start_one(Daemon::Mount);
    assert_eq!(fs::read(bucket.join("small")).unwrap(), b"content");
    cluster.stop_all();
}

/// Creates files and reopens each immediately. After a line on stdin, unlinks and uses them one by one, spanning the
/// period in which the mount reports its open files to the OM.
const REOPEN_SCRIPT: &str = "\
import os, sys, time
files = []
for n in range(24):
    time.sleep(0.1)
    os.close(os.open(f'f{n}', os.O_CREAT | os.O_WRONLY))
    files.append(os.open(f'f{n}', os.O_RDWR))
print('open', flush=True)
input()
for n, file in enumerate(files):
    time.sleep(0.25)
    os.unlink(f'f{n}')
    os.pwrite(file, b'late', 0)
    os.fsync(file)
    assert os.pread(file, 10, 0) == b'late', n
";

#[test]
fn reopened_new_files_stay_open_across_an_om_restart() {
    let mut cluster = Daemons::start(DaemonOptions::single_replica());
    let mut program = Command::new("python3")
        .args(["-c", REOPEN_SCRIPT])
        .current_dir(cluster.bucket("vol", "bucket"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python3");
    let mut ready = [0; 5];
    program
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut ready)
        .unwrap();
    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
    program.stdin.take().unwrap().write_all(b"\n").unwrap();
    assert!(program.wait().unwrap().success());
    cluster.stop_all();
}
