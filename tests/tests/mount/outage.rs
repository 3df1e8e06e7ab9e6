//! During an outage longer than the RPC timeout, applications block and their writes are preserved.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::daemons::{is_mounted, unmount};
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, content, metrics};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The size of a file whose close waits for the datanodes.
const LONG: usize = 1200 << 10;
const OUTAGE: Duration = Duration::from_secs(65);

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[test]
fn writes_during_a_long_om_outage_are_committed_afterwards() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    let path = daemons.bucket("vol", "bucket").join("f");
    let bytes = content::bytes(1, 3 << 20);
    let source = daemons.dir().join("source");
    fs::write(&source, &bytes).unwrap();
    File::create(&path).unwrap().sync_all().unwrap();
    // Write from a separate process. A restarted server would inherit the test's descriptors, and block closing them at
    // exec.
    let mut writer = Command::new("sh")
        .args([
            "-c",
            "exec 3>>\"$1\"; echo; read line; cat \"$0\" >&3; sync \"$1\"",
        ])
        .args([&source, &path])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut opened = writer.stdout.take().unwrap();
    opened.read_exact(&mut [0]).unwrap();
    daemons.kill9(Daemon::Om);
    drop(writer.stdin.take());
    // Outlast the retry period of clients other than mounts.
    let since = Instant::now();
    wait_for(TIMEOUT, || match since.elapsed() > OUTAGE {
        true => Ok(()),
        false => Err("the outage is not over".to_owned()),
    });
    assert!(
        writer.try_wait().unwrap().is_none(),
        "the writer exited during the outage"
    );
    daemons.start_one(Daemon::Om);
    assert!(writer.wait().unwrap().success());
    assert!(fs::read(&path).unwrap() == bytes);
    daemons.stop_all();
}

#[test]
fn an_open_file_stays_readable_while_the_om_is_down() {
    // Too large to be stored inline.
    const SIZE: usize = 100 << 10;
    let mut daemons = Daemons::start(DaemonOptions::default());
    let path = daemons.bucket("vol", "bucket").join("f");
    let bytes = content::bytes(1, SIZE);
    write_durably(&path, &bytes).unwrap();
    let file = File::open(&path).unwrap();
    let read_past_the_page_cache = || {
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let mut found = vec![0; SIZE];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found == bytes);
    };
    // The mount fetches the block's location.
    read_past_the_page_cache();
    daemons.kill9(Daemon::Om);
    let since = Instant::now();
    wait_for(TIMEOUT, || {
        read_past_the_page_cache();
        let expired = since.elapsed() > Duration::from_secs(3);
        expired
            .then_some(())
            .ok_or("the lease may be valid".to_owned())
    });
    daemons.kill9(Daemon::Mount);
}

#[test]
fn a_mount_waits_for_its_om_while_another_cluster_uses_the_address() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    let path = daemons.bucket("vol", "bucket").join("f");
    write_durably(&path, b"before").unwrap();
    let mut other = Daemons::new(DaemonOptions::default());
    other.copy_properties_from(&daemons, &["ozone.om.address"]);
    daemons.kill9(Daemon::Om);
    other.start_servers();
    wait_for(TIMEOUT, || {
        let log = daemons.log(Daemon::Mount);
        assert!(!log.contains("opening a new one"), "{log}");
        log.contains("another cluster").then_some(()).ok_or(log)
    });
    other.kill9(Daemon::Om);
    daemons.start_one(Daemon::Om);
    assert_eq!(fs::read(&path).unwrap(), b"before");
    write_durably(&path, b"after").unwrap();
    daemons.stop_all();
}

/// Repeats a call while it times out: a busy OM may need longer than a soft mount waits. Other errors fail the test.
fn retry_on_timeout<T>(call: impl Fn() -> io::Result<T>) -> T {
    wait_for(TIMEOUT, || match call() {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error.to_string()),
        result => Ok(result.unwrap()),
    })
}

/// Starts a second mount, with a soft timeout of one second.
fn soft_mount(daemons: &Daemons, at: &Path) -> Child {
    fs::create_dir(at).unwrap();
    let om = daemons.property("ozone.om.address");
    let mut command = daemons.command(&["mount", "-o", "soft=1", om]);
    command.arg(at).stdin(Stdio::null()).stderr(Stdio::null());
    let mount = command.spawn().unwrap();
    wait_for(TIMEOUT, || match is_mounted(at) {
        true => Ok(()),
        false => Err("not mounted yet".to_owned()),
    });
    mount
}

#[test]
fn a_soft_mount_times_out_during_an_om_outage_and_recovers() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    daemons.bucket("vol", "bucket");
    let at = daemons.dir().join("soft");
    let mut mount = soft_mount(&daemons, &at);
    let path = at.join("vol/bucket/f");
    retry_on_timeout(|| write_durably(&path, b"before"));
    let mut file = retry_on_timeout(|| File::options().append(true).open(&path));
    daemons.kill9(Daemon::Om);
    let written = file.write_all(b" lost");
    let error = written.and_then(|()| file.sync_all()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
    daemons.start_one(Daemon::Om);
    retry_on_timeout(|| write_durably(&path, b"after"));
    assert_eq!(retry_on_timeout(|| fs::read(&path)), b"after");
    drop(file);
    unmount(&at);
    mount.wait().unwrap();
    daemons.stop_all();
}

/// Replaces `config` by a large file while the OM is paused, behind a batch in flight, and then lets the session expire.
fn replace_and_expire(daemons: &Daemons, dir: &Path, bytes: &[u8]) {
    let signal = |daemon, signal| kill(Pid::from_raw(daemons.pid(daemon) as i32), signal).unwrap();
    let expiries = || daemons.log(Daemon::Om).matches("session is silent").count();
    let before = expiries();
    // The mount knows all names of a directory that it creates under the delegation, so no lookup waits for the OM.
    metrics::await_delegation(daemons.http_port(Daemon::Om), dir.parent().unwrap());
    fs::create_dir(dir).unwrap();
    // These allocate blocks.
    for _ in 0..20 {
        write_durably(&dir.join("config"), &bytes[..100 << 10]).unwrap();
    }
    write_durably(&dir.join("synced"), b"").unwrap();
    std::thread::scope(|scope| {
        signal(Daemon::Om, Signal::SIGSTOP);
        let (done, queued) = std::sync::mpsc::channel::<()>();
        scope.spawn(move || {
            // The unlink of an fsynced file is sent at once.
            fs::remove_file(dir.join("synced")).unwrap();
            fs::write(dir.join("new"), bytes).unwrap();
            fs::rename(dir.join("new"), dir.join("config")).unwrap();
            if bytes.len() < LONG {
                // This close waits for the datanode, which gives the upload before it time to finish.
                fs::write(dir.join("long"), content::bytes(2, LONG)).unwrap();
            }
            drop(done);
        });
        // The calls block if the lease has ended.
        let _ = queued.recv_timeout(Duration::from_secs(2));
        signal(Daemon::Mount, Signal::SIGSTOP);
        signal(Daemon::Om, Signal::SIGCONT);
        wait_for(TIMEOUT, || match expiries() > before {
            true => Ok(()),
            false => Err("the session is alive".to_owned()),
        });
        signal(Daemon::Mount, Signal::SIGCONT);
    });
}

#[test]
fn a_queued_rename_waits_for_data_that_is_written_again_after_a_session_expiry() {
    replace_until_logged(LONG, "the queue waits");
}

#[test]
fn a_queued_file_survives_the_expiry_of_the_session_that_uploaded_it() {
    replace_until_logged(200 << 10, "an upload has expired");
}

/// Replaces a file of `size` bytes across a session expiry, until the mount's log shows the intended race.
fn replace_until_logged(size: usize, message: &str) {
    let mut daemons = Daemons::start(DaemonOptions::default());
    let (bucket, bytes) = (daemons.bucket("vol", "bucket"), content::bytes(1, size));
    let mut dirs = (0..).map(|n| bucket.join(n.to_string()));
    wait_for(2 * TIMEOUT, || {
        let dir = dirs.next().unwrap();
        replace_and_expire(&daemons, &dir, &bytes);
        File::open(daemons.mountpoint())
            .unwrap()
            .sync_all()
            .unwrap();
        assert!(!dir.join("new").exists());
        let key = format!("/vol/bucket/{}/config", dir.file_name().unwrap().display());
        assert!(daemons.ozone(&["sh", "key", "cat", &key]).stdout == bytes);
        match daemons.log(Daemon::Mount).contains(message) {
            true => Ok(()),
            false => Err("the commit was not queued when the session expired".to_owned()),
        }
    });
    daemons.stop_all();
}
