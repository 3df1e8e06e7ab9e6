//! The scheduled snapshots of a bucket, as a mount shows them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::wait::wait_for;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the names of the scheduled snapshots, the oldest first.
pub fn scheduled(bucket: &Path) -> Vec<String> {
    let entries = fs::read_dir(bucket.join(".snapshot")).expect("the snapshots");
    let names = entries.map(|it| {
        it.expect("an entry")
            .file_name()
            .into_string()
            .expect("text")
    });
    let mut names = Vec::from_iter(names.filter(|it| it.starts_with("auto-")));
    names.sort();
    names
}

/// Adds an empty directory to the bucket, and returns the root of a scheduled snapshot that has it.
pub fn await_snapshot(bucket: &Path) -> PathBuf {
    let mark = format!("mark-{:x}", rand::random::<u64>());
    fs::create_dir(bucket.join(&mark)).expect("a directory");
    wait_for(TIMEOUT, || {
        let newest = scheduled(bucket).pop().ok_or("no snapshot")?;
        let root = bucket.join(".snapshot").join(&newest);
        root.join(&mark)
            .exists()
            .then_some(root)
            .ok_or(format!("{newest} lacks {mark}"))
    })
}
