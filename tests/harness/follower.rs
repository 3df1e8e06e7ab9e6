//! A running `ozone history --follow --json`.

use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use serde_json::Value;
use tempfile::NamedTempFile;

use crate::signal::kill_child;
use crate::wait::wait_for;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Killed on drop.
pub struct Follower {
    child: Child,
    output: NamedTempFile,
    errors: NamedTempFile,
}

/// Parses the complete lines of `ozone history --json`.
pub fn records(printed: &str) -> Vec<Value> {
    let lines = printed
        .split_inclusive('\n')
        .filter(|it| it.ends_with('\n'));
    lines
        .map(|it| serde_json::from_str(it).expect(it))
        .collect()
}

/// Returns the paths of the records with this operation.
pub fn paths<'a>(records: &'a [Value], operation: &str) -> Vec<&'a str> {
    let found = records.iter().filter(|it| it["operation"] == operation);
    found.filter_map(|it| it["path"].as_str()).collect()
}

impl Follower {
    /// `command` is `ozone history PATH`.
    pub fn spawn(mut command: Command) -> Self {
        let [output, errors] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        command.args(["--follow", "--json"]);
        command
            .stdout(output.reopen().unwrap())
            .stderr(errors.reopen().unwrap());
        Self {
            child: command.spawn().expect("the binary starts"),
            output,
            errors,
        }
    }

    /// Returns all records so far.
    pub fn records(&self) -> Vec<Value> {
        records(&fs::read_to_string(&self.output).unwrap())
    }

    /// Waits for the `write` of `path`, and returns all records so far.
    pub fn await_write(&self, path: &str) -> Vec<Value> {
        wait_for(TIMEOUT, || {
            let all = self.records();
            match paths(&all, "write").contains(&path) {
                true => Ok(all),
                false => Err(format!("no write of {path} in {all:?}: {}", self.errors())),
            }
        })
    }

    /// Waits until the command fails, and returns its message.
    pub fn await_failure(&mut self) -> String {
        let status = wait_for(TIMEOUT, || {
            let status = self.child.try_wait().unwrap();
            status.ok_or_else(|| "the follower still runs".to_owned())
        });
        assert!(!status.success());
        self.errors()
    }

    fn errors(&self) -> String {
        fs::read_to_string(&self.errors).unwrap()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|it| it.is_none()) {
            let _ = kill_child(&mut self.child);
        }
    }
}
