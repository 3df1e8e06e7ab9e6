//! Buffered changes to inodes so large that the OM replies to only a prefix of each batch.

use std::process::Command;

use ozone_tests::{DaemonOptions, Daemons};

const WRITER: &str = "
import os
names = [str(n) for n in range(60)]
for name in names:
    open(name, 'w').close()
    os.setxattr(name, 'user.large', bytes(60000))
for name in names:
    os.utime(name, (1, 1))
    with open(name, 'a') as file:
        file.write('content of ' + name)
for name in names:
    os.fsync(os.open(name, os.O_RDONLY))
";

#[test]
fn buffered_changes_of_large_inodes_are_committed_once() {
    let mut daemons = Daemons::start(DaemonOptions::default());
    let dir = daemons.bucket("vol", "bucket");
    let writer = Command::new("python3")
        .args(["-c", WRITER])
        .current_dir(dir)
        .status();
    assert!(writer.unwrap().success());
    for n in [0, 20, 40, 59] {
        let content = daemons.succeed(&["sh", "key", "cat", &format!("vol/bucket/{n}")]);
        assert_eq!(content, format!("content of {n}"));
    }
    daemons.stop_all();
}
