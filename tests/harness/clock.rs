//! The wall clock of one process, shifted by a preloaded library (`clock.c`).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::preload;

const LIBRARY: &str = "clock.so";

/// Compiles the library into the directory of a cluster.
pub fn build_library(dir: &Path) {
    let source = dir.join("clock.c");
    fs::write(&source, include_str!("clock.c")).unwrap();
    let mut compiler = preload::compiler(&source, &dir.join(LIBRARY));
    assert!(compiler.status().unwrap().success());
}

/// The file with the offset of one process.
#[derive(Debug)]
pub struct Clock(File);

impl Clock {
    /// Gives `command` a clock of its own, which is true at first.
    pub fn preload(command: &mut Command, dir: &Path, name: &str) -> Self {
        let (clock, variables) = Self::new(dir, name);
        command.envs(variables);
        clock
    }

    /// Returns a clock, and the environment of the processes that follow it.
    pub fn new(dir: &Path, name: &str) -> (Self, Vec<(&'static str, PathBuf)>) {
        let path = dir.join(format!("{name}.clock"));
        let clock = Self(File::create(&path).unwrap());
        clock.shift(0);
        (
            clock,
            vec![
                ("LD_PRELOAD", dir.join(LIBRARY)),
                ("CLOCK_OFFSET_FILE", path),
            ],
        )
    }

    /// Keeps the next whole second at most 200 ms away, so that a worker that sleeps until then notices a shift sooner.
    pub fn shorten_ticks(&self) {
        self.0.write_all_at(&[1], 2).unwrap();
    }

    /// Sets the offset from the true time.
    pub fn shift(&self, hours: i16) {
        self.0.write_all_at(&hours.to_ne_bytes(), 0).unwrap();
    }
}
