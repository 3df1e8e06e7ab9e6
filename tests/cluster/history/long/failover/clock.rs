//! The preloaded library shifts the clock of a server.

use std::fs;
use std::process::Command;

use ozone_tests::clock::{Clock, build_library};

#[test]
fn a_server_sees_its_shifted_clock() {
    let dir = tempfile::tempdir().unwrap();
    build_library(dir.path());
    let mut command = Command::new(ozone_tests::cluster::binary());
    command
        .args(["scm", "--init", "--set"])
        .arg(format!("ozone.metadata.dirs={}", dir.path().display()));
    Clock::preload(&mut command, dir.path(), "scm").shift(-1);
    let an_hour_ago_ms = || (time::OffsetDateTime::now_utc().unix_timestamp() - 3600) * 1000;
    let before = an_hour_ago_ms();
    assert!(command.output().unwrap().status.success());
    let version = fs::read_to_string(dir.path().join("scm/current/VERSION")).unwrap();
    let created = version.lines().find_map(|line| line.strip_prefix("cTime="));
    let created: i64 = created.unwrap().parse().unwrap();
    assert!(
        (before..an_hour_ago_ms() + 1000).contains(&created),
        "{version}"
    );
}
