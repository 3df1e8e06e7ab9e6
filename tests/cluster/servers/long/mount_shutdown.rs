//! Killing, stopping and detaching a mount while requests are blocked.

use std::fs;
use std::io::Write;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, umount2};
use nix::sys::signal::Signal;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::daemons::is_mounted;
use ozone_tests::refused::assert_refused;
use ozone_tests::signal::of_threads;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Uses the mount from a separate process. A restarted server would inherit the test's descriptors, and block flushing
/// them at exec.
fn dd(args: &[&str], file: &str) -> Child {
    let mut dd = Command::new("dd");
    dd.args(args).arg(file).stdin(Stdio::piped());
    let quiet = dd.stdout(Stdio::null()).stderr(Stdio::null());
    quiet.spawn().expect("dd, of coreutils")
}

fn wait_until_written(dd: &Child, bytes: u64) {
    let written = format!("wchar: {bytes}\n");
    wait_for(TIMEOUT, || {
        let io = fs::read_to_string(format!("/proc/{}/io", dd.id())).unwrap();
        io.contains(&written).then_some(()).ok_or(io)
    });
}

fn wait_for_mount_exit(daemons: &mut Daemons) -> ExitStatus {
    wait_for(TIMEOUT, || {
        let ended = daemons.ended(Daemon::Mount);
        ended.ok_or_else(|| "the mount is still running".to_owned())
    })
}

/// Succeeds if a thread of `process` called `name` is in uninterruptible sleep.
fn is_stuck(process: u32, name: &str) -> Result<(), String> {
    match of_threads(process, "stat").contains(&format!("({name}) D ")) {
        true => Ok(()),
        false => Err(format!("no thread {name} waits")),
    }
}

#[test]
fn a_killed_mount_exits_while_an_invalidation_waits_for_a_read() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let path = daemons.bucket("vol", "bucket").join("f");
    let content = bytes(1, 4 << 20);
    // Until its commit, a closed file is read from the write buffer.
    write_durably(&path, &content).unwrap();
    daemons.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    let read = || dd(&["count=1"], &format!("if={}", path.display()));
    let (mut readers, mut last_start) = (vec![read()], std::time::Instant::now());
    let mount = daemons.pid(Daemon::Mount);
    wait_for(TIMEOUT, || {
        // A file that is opened just after a change of its size bypasses the page cache, so its reader locks no page.
        if last_start.elapsed() > Duration::from_secs(5) {
            readers.push(read());
            last_start = std::time::Instant::now();
        }
        let has_read = |dd: &mut Child| dd.try_wait().unwrap().is_some_and(|it| it.success());
        assert!(
            !readers.iter_mut().any(has_read),
            "a read did not need the datanode"
        );
        is_stuck(readers[readers.len() - 1].id(), "dd")?;
        // The OM notifies only lease holders, and the reader's own lease may be gone. `stat` takes a new one.
        fs::metadata(&path).unwrap();
        daemons.succeed(&["fs", "-chmod", "600", "/vol/bucket/f"]);
        is_stuck(mount, "fuse-notify")
    });
    daemons.signal(Daemon::Mount, Signal::SIGKILL);
    let ended = std::panic::catch_unwind(|| {
        wait_for(TIMEOUT, || {
            match fs::read_dir(format!("/proc/{mount}/task")).map_or(1, Iterator::count) {
                // At most the zombie remains.
                0 | 1 => Ok(()),
                threads => Err(format!("the mount still has {threads} threads")),
            }
        });
    });
    if let Err(stuck) = ended {
        // Abort the connection, or the cleanup would wait for the process forever.
        let _ = umount2(&daemons.mountpoint(), MntFlags::MNT_FORCE);
        std::panic::resume_unwind(stuck);
    }
    assert!(readers.iter_mut().all(|it| !it.wait().unwrap().success()));
    daemons.kill9(Daemon::Mount);
    daemons.signal(Daemon::Datanode(1), Signal::SIGCONT);
    umount2(&daemons.mountpoint(), MntFlags::MNT_DETACH).unwrap();
    daemons.start_one(Daemon::Mount);
    assert!(fs::read(&path).unwrap() == content);
    daemons.stop_all();
}

#[test]
fn a_successful_fsync_on_a_detached_mount_is_durable() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let path = daemons.bucket("vol", "bucket").join("f");
    let mut expected = bytes(1, 100);
    fs::write(&path, &expected).unwrap();
    fs::File::open(&path).unwrap().sync_all().unwrap();
    // dd appends its stdin and fsyncs at EOF.
    let args = [
        "bs=10000",
        "iflag=fullblock",
        "oflag=append",
        "conv=notrunc,fsync",
    ];
    let mut writer = dd(&args, &format!("of={}", path.display()));
    let more = bytes(2, 10_000);
    let mut input = writer.stdin.take().unwrap();
    input.write_all(&more).unwrap();
    expected.extend(more);
    wait_until_written(&writer, 10_000);
    daemons.kill9(Daemon::Om);
    // The mount cannot commit. Repeat the signal until it stops waiting and detaches.
    wait_for(TIMEOUT, || {
        daemons.signal(Daemon::Mount, Signal::SIGINT);
        match is_mounted(&daemons.mountpoint()) {
            false => Ok(()),
            true => Err("still mounted".to_owned()),
        }
    });
    daemons.start_one(Daemon::Om);
    drop(input);
    // The mount may have exited already, because its wait for open files is bounded.
    let committed = writer.wait().unwrap().success();
    wait_for_mount_exit(&mut daemons);
    daemons.start_one(Daemon::Mount);
    let found = fs::read(&path).unwrap();
    assert!(!committed || found == expected);
    daemons.stop_all();
}

#[test]
fn a_stopped_mount_serves_its_copy_only_until_the_last_close() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let (bucket, copy) = (daemons.bucket("vol", "bucket"), daemons.dir().join("copy"));
    fs::create_dir(&copy).unwrap();
    let none = None::<&str>;
    nix::mount::mount(Some(&bucket), &copy, none, MsFlags::MS_BIND, none).unwrap();
    let mut file = fs::File::create(copy.join("f")).unwrap();
    daemons.signal(Daemon::Mount, Signal::SIGTERM);
    wait_for(TIMEOUT, || {
        let log = daemons.log(Daemon::Mount);
        log.contains("a bind mount").then_some(()).ok_or(log)
    });
    file.write_all(b"late").unwrap();
    drop(file);
    assert!(wait_for_mount_exit(&mut daemons).success());
    umount2(&copy, MntFlags::MNT_DETACH).unwrap();
    assert_eq!(
        daemons.succeed(&["sh", "key", "cat", "vol/bucket/f"]),
        "late"
    );
    daemons.stop_all();
}

/// Pauses the datanode, and starts a writer whose data therefore cannot be committed.
fn stuck_writer(daemons: &Daemons) -> Child {
    let path = daemons.bucket("vol", "bucket").join("f");
    daemons.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    let writer = dd(
        &["bs=1M", "count=1", "if=/dev/zero"],
        &format!("of={}", path.display()),
    );
    wait_until_written(&writer, 1 << 20);
    writer
}

/// Asserts that both the mount and the writer report the data loss.
fn assert_lost(daemons: &mut Daemons, mut writer: Child, status: ExitStatus) {
    assert!(!status.success());
    let log = daemons.log(Daemon::Mount);
    assert!(log.contains("uncommitted changes were lost"), "{log}");
    assert!(!writer.wait().unwrap().success());
    assert!(!is_mounted(&daemons.mountpoint()));
    daemons.signal(Daemon::Datanode(1), Signal::SIGCONT);
    daemons.stop_all();
}

#[test]
fn a_forced_shutdown_reports_uncommitted_data_as_lost() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    let writer = stuck_writer(&daemons);
    // The first signal starts a shutdown that waits for the datanode. The second ends the wait.
    let status = wait_for(TIMEOUT, || {
        daemons.signal(Daemon::Mount, Signal::SIGINT);
        let ended = daemons.ended(Daemon::Mount);
        ended.ok_or_else(|| "the mount is still running".to_owned())
    });
    assert_lost(&mut daemons, writer, status);
}

#[test]
fn a_shutdown_that_cannot_commit_reports_the_data_as_lost() {
    let mut daemons = Daemons::start(DaemonOptions {
        properties: vec![("ozone.client.write.timeout", "1s")],
        ..DaemonOptions::single_replica()
    });
    let writer = stuck_writer(&daemons);
    daemons.signal(Daemon::Mount, Signal::SIGTERM);
    let status = wait_for_mount_exit(&mut daemons);
    assert_lost(&mut daemons, writer, status);
}

#[test]
fn mounting_over_an_unresponsive_mount_is_refused() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    daemons.signal(Daemon::Mount, Signal::SIGSTOP);
    let refused = daemons.refused(Daemon::Mount);
    daemons.signal(Daemon::Mount, Signal::SIGCONT);
    assert_refused(&refused, &["does not respond", "umount -f"]);
    daemons.stop_all();
}
