//! Power cuts for the write-ahead logs of RocksDB, which bypass `Disk`. Only datanodes write to these logs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};

use ozone_tests::corrupt::find;
use parking_lot::Mutex;

use crate::{kernel, trace};

/// The length of each log at its last fsync.
static SYNCED: Mutex<BTreeMap<PathBuf, u64>> = Mutex::new(BTreeMap::new());

fn is_wal(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "log") && path.with_file_name("CURRENT").exists()
}

pub(crate) fn record_sync(file: RawFd) {
    let path = fs::read_link(format!("/proc/self/fd/{file}")).expect("an open file");
    if is_wal(&path) {
        let length = path.metadata().expect("a log").len();
        SYNCED.lock().insert(path, length);
    }
}

/// Truncates each log below `dir` somewhere after its last fsync.
pub(crate) fn cut_power(dir: &Path) {
    let mut logs = find(&dir.canonicalize().expect("a directory"), &is_wal);
    logs.sort();
    for path in logs {
        let synced = SYNCED.lock().get(&path).copied().unwrap_or(0);
        let unsynced = path.metadata().expect("a log").len().saturating_sub(synced);
        if unsynced > 0 {
            let kept = kernel::pick(&[0, kernel::below(unsynced), unsynced]);
            let file = File::options().write(true).open(&path);
            file.and_then(|it| it.set_len(synced + kept))
                .expect("a writable log");
            SYNCED.lock().insert(path, synced + kept);
            trace::event(
                "torn WAL",
                format_args!("keeps {kept} of {unsynced} unsynced bytes"),
            );
        }
    }
}
