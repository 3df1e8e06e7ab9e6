//! Runs the simulation, in one process for each seed. `SEEDS=N` sets the number of seeds, and `SEED=N` the first.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod long;

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use nix::sys::statvfs::statvfs;
use tempfile::TempDir;

/// Files cost less CPU time here. In a container, it is often too small.
const MEMORY_DIR: &str = "/dev/shm";
const MIN_FREE_BYTES: u64 = 2 << 30;
/// Lines at the end of its output that the report of a failed seed shows.
const TAIL: usize = 40;

pub(crate) fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty())?;
    Some(value.parse().expect("a number"))
}

/// The default run uses the same seeds each time, so that a change fails only by its own fault.
pub(crate) fn first_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let new = variable("SEEDS").map(|_| now.as_micros() as u64);
    variable("SEED").or(new).unwrap_or(1)
}

/// The names differ in length, so a repeated seed also shows that a run does not depend on its directory.
fn empty_dir() -> TempDir {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let padding = "-".repeat(RUNS.fetch_add(1, Ordering::Relaxed) % 32);
    let free = statvfs(MEMORY_DIR).map_or(0, |it| it.blocks_available() * it.fragment_size());
    let parent = match free >= MIN_FREE_BYTES {
        true => MEMORY_DIR.into(),
        false => std::env::temp_dir(),
    };
    TempDir::with_prefix_in(format!("simulation{padding}"), parent).unwrap()
}

/// The variables that change the plan of a seed.
pub(crate) type Variables = Vec<(&'static str, &'static str)>;

/// Returns the output of a run, or the report of its failure.
pub(crate) fn run(seed: u64, plan: Variables) -> Result<String, String> {
    let dir = empty_dir();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ozone-simulation"));
    command.env_remove("OZONE_LOGLEVEL");
    let mut variables = format!("SEED={seed}");
    for (name, value) in plan {
        command.env(name, value);
        variables = format!("{variables} {name}={value}");
    }
    let output = command.arg(seed.to_string()).arg(dir.path()).output();
    let output = output.expect("the simulation starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let lines: Vec<_> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(TAIL)..].join("\n");
    let status = output.status;
    Err(format!(
        "{tail}\nseed {seed} has failed ({status}); `make simulate {variables}` reproduces it\n"
    ))
}

/// A sample for `make test`. The long tests run more seeds, until each kind of fault has occurred.
#[test]
fn the_first_seed_has_a_linearizable_history_and_equal_replicas() {
    run(first_seed(), Vec::new()).unwrap_or_else(|report| panic!("{report}"));
}
