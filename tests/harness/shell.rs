//! Runs commands and extracts errors.

use std::fmt;
use std::io;
use std::path::Path;
use std::process::{Command, Output};

use nix::errno::Errno;

use crate::Cluster;

/// Exit code of a failed command.
const FAILED: i32 = 255;

impl Cluster {
    /// Runs `ozone sh` with the arguments in `line`, asserts success, and returns its stdout.
    pub fn sh(&self, line: &str) -> String {
        let output = self.run_sh(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs `ozone sh` with the arguments in `line`, asserts failure, and returns its stderr.
    pub fn sh_refused(&self, line: &str) -> String {
        let output = self.run_sh(line);
        assert_eq!(output.status.code(), Some(FAILED), "{line}: {output:?}");
        String::from_utf8(output.stderr).expect("text")
    }

    /// Runs a command with the cluster's site file, asserts success, and returns its stdout.
    pub fn succeed(&self, args: &[&str]) -> String {
        let site = self.site_file().display().to_string();
        let output = self.ozone(&[&["--conf", &site], args].concat());
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Returns the access key and the secret of a new console key of `user`.
    pub fn create_key(&self, user: &str) -> [String; 2] {
        parse_key(&self.succeed(&["s3", "createkey", "--console", "--user", user]))
    }

    fn run_sh(&self, line: &str) -> Output {
        let words: Vec<_> = ["sh"].into_iter().chain(line.split(' ')).collect();
        self.ozone(&words)
    }
}

/// Returns the access key and the secret in the output of `ozone s3 createkey`.
pub fn parse_key(printed: &str) -> [String; 2] {
    let mut values = printed.lines().filter_map(|line| line.split_once('='));
    [(); 2].map(|()| values.next().expect("a key and a secret").1.to_owned())
}

/// Returns the number and the bytes of the kept files in the output of `ozone sh bucket info`.
pub fn parse_kept(printed: &str) -> [usize; 2] {
    let info: serde_json::Value = serde_json::from_str(printed).expect("JSON");
    ["keptFiles", "keptBytes"].map(|it| info["undelete"][it].as_u64().unwrap_or(0) as usize)
}

/// Returns the errno of a call that must have failed.
pub fn errno<T: fmt::Debug>(result: io::Result<T>) -> Errno {
    let error = result.expect_err("an error");
    Errno::from_raw(error.raw_os_error().expect("an errno"))
}

/// Runs `program` in `dir` and returns its stdout. Panics with its output if it fails.
pub fn run(dir: &Path, program: &str, args: &[&str]) -> String {
    let output = Command::new(program)
        .args(args)
        .current_dir(dir)
        // Ignore the user's git configuration.
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .output()
        .unwrap_or_else(|e| panic!("{program} does not start: {e}: install it"));
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{program} {args:?} in {}: {}\n{out}{}",
        dir.display(),
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    out
}

impl crate::Daemons {
    /// Like [`succeed`](Self::succeed), with spaces between the arguments.
    pub fn succeed_line(&self, line: &str) -> String {
        self.succeed(&Vec::from_iter(line.split(' ')))
    }
}
