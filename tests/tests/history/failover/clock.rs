//! The wall clock of one process, shifted by a preloaded library (`clock.c`).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use ozone_tests::http;
use ozone_tests::wait::wait_for;

use super::cluster::HTTP_PORT;
use crate::TIMEOUT;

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

    /// Sets the offset, and waits until the server shows it. Call it on the server's host.
    pub(super) fn shift(&self, hours: i8) {
        self.0.write_all_at(&hours.to_ne_bytes(), 0).unwrap();
        wait_for(TIMEOUT, || match shown_offset()? {
            shown if shown == i64::from(hours).rem_euclid(24) => Ok(()),
            shown => Err(format!(
                "the clock is {shown} hours ahead instead of {hours}"
            )),
        });
    }
}

/// The lead of the `Date` header of this host's server, in whole hours modulo 24.
fn shown_offset() -> Result<i64, String> {
    let response = http::response(HTTP_PORT, "/health")?;
    let date = response.lines().find(|line| line.starts_with("date: "));
    let time = date
        .and_then(|date| date.split(' ').nth(5))
        .expect("a date");
    let fields = time.split(':').map(|field| field.parse::<i64>().unwrap());
    let seconds = fields.fold(0, |sum, field| sum * 60 + field);
    let now = time::OffsetDateTime::now_utc().unix_timestamp();
    Ok((seconds - now + 1800).rem_euclid(86_400) / 3600)
}
