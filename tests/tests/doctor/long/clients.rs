//! The long tests of [`crate::clients`].

use std::process::Command;

use nix::sys::signal::Signal;
use ozone_tests::Daemon;

use crate::clients::WRITER;
use crate::fixture::{Background, KEY, options, start, store_key};

#[test]
fn a_reader_fails_rather_than_pass_writes_that_a_live_mount_cannot_store() {
    let mut cluster = start(options(1));
    store_key(&cluster);
    cluster.start_one(Daemon::Mount);
    cluster.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    let (path, mut python) = (format!("{KEY}-new"), Command::new("python3"));
    python.args(["-c", &WRITER.replace("b'x'", "bytes(1 << 18)")]);
    python.arg(cluster.mountpoint().join(&path));
    let mut writer = Background::start(python);
    writer.await_output();
    let read = cluster
        .command(&["sh", "key", "cat", &path])
        .output()
        .unwrap();
    cluster.signal(Daemon::Datanode(1), Signal::SIGCONT);
    assert!(!read.status.success(), "{} bytes", read.stdout.len());
}
