//! Corrupts the files of a cluster.

use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::wait::wait_for;

/// Returns the files under `dir` whose path satisfies `wanted`. Skips directories that are deleted concurrently.
pub fn find(dir: &Path, wanted: &dyn Fn(&Path) -> bool) -> Vec<PathBuf> {
    assert!(dir.is_dir(), "{} is not a directory", dir.display());
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries.unwrap_or_else(|e| panic!("{}: {e}", dir.display())),
        };
        for path in entries.map(|entry| entry.expect("an entry").path()) {
            if path.is_dir() {
                dirs.push(path);
            } else if wanted(&path) {
                found.push(path);
            }
        }
    }
    found
}

/// Waits until a pipeline's Raft log under `dir` holds the commit of a block of 1 MiB or more, and returns it. In an
/// idle pipeline or on a lagging member, damage to the first entry would look like a torn write.
pub fn await_log_with_commit(dir: &Path) -> PathBuf {
    /// More bytes than the entries of a new pipeline take.
    const IDLE_LOG: usize = 600;
    let has_commit = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_used = |log: Vec<u8>| log.iter().skip(IDLE_LOG).any(|byte| *byte != 0);
        name.starts_with("log_inprogress_") && fs::read(path).is_ok_and(is_used)
    };
    wait_for(Duration::from_secs(120), || {
        let log = find(dir, &has_commit).pop();
        log.ok_or(format!("no log in {} has a commit", dir.display()))
    })
}

/// Inverts the byte at `offset`.
pub fn flip(path: &Path, offset: u64) {
    let file = open(path);
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)
        .expect("a byte to flip");
    file.write_all_at(&[!byte[0]], offset).expect("flipping");
}

/// Changes five bytes at `offset` so that their window keeps its CRC-32C, as if an attacker had corrected that. A second call
/// restores them.
pub fn forge(path: &Path, offset: u64) {
    /// The generator polynomial, in the bit order of the data.
    const POLYNOMIAL: u64 = 0x1_05ec_76f1;
    let (file, mut bytes) = (open(path), [0; 8]);
    file.read_exact_at(&mut bytes, offset)
        .expect("bytes to forge");
    let forged = u64::from_le_bytes(bytes) ^ POLYNOMIAL;
    file.write_all_at(&forged.to_le_bytes(), offset)
        .expect("forging");
}

/// Damages the first block in the newest SST file of a table of the RocksDB in `db`, and returns that file.
pub fn flip_table(db: &Path, table: &str) -> PathBuf {
    // The properties of a file name its table.
    let has_name = |content: Vec<u8>| {
        content
            .windows(table.len())
            .any(|it| it == table.as_bytes())
    };
    let files = find(db, &|path| {
        path.parent() == Some(db)
            && path.extension().is_some_and(|end| end == "sst")
            && fs::read(path).is_ok_and(has_name)
    });
    let file = files
        .into_iter()
        .max()
        .unwrap_or_else(|| panic!("{} has no file of {table}", db.display()));
    flip(&file, 10);
    file
}

/// Simulates a torn write after the last non-zero byte, without changing the file size.
pub fn tear(path: &Path) {
    let content = fs::read(path).expect("the file");
    let used = content
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("content");
    let at = (used + 512).next_multiple_of(8);
    assert!(
        at + 100 < content.len(),
        "no unused space at the end of the file"
    );
    open(path)
        .write_all_at(&[0xab; 100], at as u64)
        .expect("tearing");
}

fn open(path: &Path) -> File {
    OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}
