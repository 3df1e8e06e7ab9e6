//! Keeps a second writer away from an open database.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::error::KvError;

/// A process cannot query its own POSIX locks, and would release one by closing its file.
static CLAIMED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// This process's claim on the directory of a database, until dropped.
///
/// RocksDB rotates and deletes its info logs before it takes its lock, so even an open that it refuses disturbs the
/// holder (`tests/upstream/rocksdb-refused-open-rotates-log.sh`). Its lock still decides between simultaneous starts.
pub(crate) struct Claim(PathBuf);

impl Claim {
    /// Fails with [`KvError::InUse`] if any process has the database open.
    pub(crate) fn take(path: &Path) -> Result<Self, KvError> {
        if !claimed().insert(path.to_owned()) {
            return Err(KvError::InUse {
                path: path.to_owned(),
                holder: None,
            });
        }
        let claim = Self(path.to_owned());
        claim.conflict().map_or(Ok(claim), Err)
    }

    /// Returns [`KvError::InUse`] if another process holds RocksDB's lock. This one must not hold it.
    pub(crate) fn conflict(&self) -> Option<KvError> {
        owner(&self.0.join("LOCK")).map(|pid| KvError::InUse {
            path: self.0.clone(),
            holder: Some(pid),
        })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        claimed().remove(&self.0);
    }
}

/// Fails with [`KvError::InUse`] if any process has the database open. Changes no file.
pub fn check_unused(path: &Path) -> Result<(), KvError> {
    Claim::take(path).map(drop)
}

fn claimed() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    CLAIMED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the pid of a process that holds a lock on `file`.
fn owner(file: &Path) -> Option<i32> {
    let file = File::options().write(true).open(file).ok()?;
    let mut lock = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(&file, FcntlArg::F_GETLK(&mut lock)).ok()?;
    let taken = lock.l_type != libc::F_UNLCK as libc::c_short;
    taken.then_some(lock.l_pid)
}
