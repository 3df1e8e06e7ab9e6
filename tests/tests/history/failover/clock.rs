//! The wall clock of one process, shifted by a preloaded library (`clock.c`).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

const LIBRARY: &str = "clock.so";

/// Compiles the library into the directory of a cluster.
pub(super) fn build_library(dir: &Path) {
    fs::write(dir.join("clock.c"), include_str!("clock.c")).unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o", LIBRARY, "clock.c"]);
    assert!(compiler.current_dir(dir).status().unwrap().success());
}

/// The file with the offset of one process.
pub(super) struct Clock(File);

impl Clock {
    /// Gives `command` a clock of its own, which is true at first.
    pub(super) fn preload(command: &mut Command, dir: &Path, name: &str) -> Self {
        let path = dir.join(format!("{name}.clock"));
        fs::write(&path, [0]).unwrap();
        command
            .env("LD_PRELOAD", dir.join(LIBRARY))
            .env("CLOCK_OFFSET_FILE", &path);
        Self(File::options().write(true).open(path).unwrap())
    }

    pub(super) fn shift(&self, hours: i8) {
        self.0.write_all_at(&hours.to_ne_bytes(), 0).unwrap();
    }
}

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
