//! During an outage longer than the RPC timeout, applications block and their writes are preserved.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ozone_tests::daemons::{is_mounted, unmount};
use ozone_tests::wait::{outlast, wait_for};
use ozone_tests::{Daemon, DaemonOptions, Daemons, content};

use crate::locks::program::Program;

const TIMEOUT: Duration = Duration::from_secs(120);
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
    outlast(OUTAGE, || ());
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
fn a_read_without_a_lease_waits_for_the_om() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    let path = daemons.bucket("vol", "bucket").join("f");
    let source = daemons.dir().join("source");
    fs::write(&source, "content").unwrap();
    daemons.succeed(&["sh", "key", "put", "vol/bucket/f", source.to_str().unwrap()]);
    let reader = Program::start(&path, "start(os.O_RDONLY)");
    assert_eq!(reader.eval("read()"), "content");
    daemons.kill9(Daemon::Om);
    // The lease ends.
    outlast(Duration::from_secs(3), || ());
    reader.send("os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED) or read()");
    outlast(Duration::from_secs(2), || reader.assert_waiting());
    daemons.start_one(Daemon::Om);
    assert_eq!(reader.reply(), "content");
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
        assert!(!log.contains("the OM has ended the session"), "{log}");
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
