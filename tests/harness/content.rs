//! Reproducible test data, seeds and round counts.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// Returns `len` pseudo-random bytes derived from `seed`.
pub fn bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// Returns a generator that makes the same choices in every run.
pub fn seeded(seed: u64) -> StdRng {
    StdRng::seed_from_u64(seed)
}

/// Writes and fsyncs a file.
pub fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Writes and fsyncs a file in 512 KiB calls, and returns it open. The kernel would split a longer write, and its short
/// last part, if committed alone, would be stored inline instead of in the block.
pub fn write_unsplit(path: &Path, content: &[u8]) -> io::Result<File> {
    let mut file = File::create(path)?;
    for part in content.chunks(512 << 10) {
        file.write_all(part)?;
    }
    file.sync_all()?;
    Ok(file)
}

/// Returns a generator that makes the same choices in every run with the same `SEED`, which is 1 by default. Each further
/// generator of a test makes other choices.
pub fn rng() -> StdRng {
    static EARLIER: AtomicU64 = AtomicU64::new(0);
    let seed = number("SEED", 1) as u64;
    println!("SEED={seed} reproduces this run");
    seeded(seed ^ (EARLIER.fetch_add(1, Ordering::Relaxed) << 32))
}

/// Parses the environment variable `name`, or returns `default` if it is unset.
pub fn number(name: &str, default: usize) -> usize {
    match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        Err(_) => default,
    }
}

/// Yields round numbers until `ROUNDS` (or `default`) rounds are done and `MINUTES` have passed. Both are environment
/// variables.
pub fn rounds(default: usize) -> impl Iterator<Item = usize> {
    let min = number("ROUNDS", default);
    let minutes = Duration::from_secs(60 * number("MINUTES", 0) as u64);
    let start = Instant::now();
    (0..).take_while(move |round| *round < min || start.elapsed() < minutes)
}

/// Returns the files below `dir` that contain `text`, as `./path`. Mounts are left out.
pub fn files_containing(dir: &Path, text: &str) -> Vec<String> {
    let search = "-xdev -type f -exec grep -lsF".split(' ');
    let mut find = std::process::Command::new("find");
    let found = find
        .current_dir(dir)
        .args(search)
        .args([text, "{}", "+"])
        .output()
        .expect("find starts");
    String::from_utf8_lossy(&found.stdout)
        .lines()
        .map(str::to_owned)
        .collect()
}
