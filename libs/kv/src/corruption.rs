//! Records that a database is corrupt, whichever call has found it.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::ErrorKind;

/// The first corruption in the databases that share this alarm. Clones share their state.
///
/// A compaction that finds corruption fails all later writes, so the next write raises the alarm.
#[derive(Debug, Clone, Default)]
pub struct CorruptionAlarm(Arc<Mutex<Option<String>>>);

impl CorruptionAlarm {
    /// Returns the description of the corruption, if any was found.
    pub fn cause(&self) -> Option<String> {
        self.0.lock().clone()
    }

    /// Raises the alarm for rows that contradict each other. An earlier cause stays.
    pub fn raise(&self, cause: String) {
        self.0.lock().get_or_insert(cause);
    }

    /// Resets the alarm after the databases were replaced.
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Raises the alarm if `error` shows that the database in `path` is corrupt.
    pub(crate) fn observe(&self, path: &Path, error: &rocksdb::Error) {
        // A checkpoint that was removed during a read lacks its files too.
        if is_corruption(error) && path.exists() {
            self.0.lock().get_or_insert_with(|| error.to_string());
        }
    }
}

/// Whether a file is damaged, unreadable or missing. RocksDB reports the error number only as text.
fn is_corruption(error: &rocksdb::Error) -> bool {
    let has = |words: &str| error.as_ref().contains(words);
    match error.kind() {
        ErrorKind::Corruption => true,
        ErrorKind::IOError if has("Input/output error") => has("While pread"),
        ErrorKind::IOError if has("No such file") => {
            [".sst", "MANIFEST", "CURRENT"].into_iter().any(has)
        }
        _ => false,
    }
}
