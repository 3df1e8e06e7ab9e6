//! Identifies the process that holds a database's lock.

use std::fs::File;
use std::path::Path;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::error::KvError;

/// RocksDB has no error code for a lock conflict, only this message text.
const LOCK_CONFLICT: &str = "lock file";
/// The message text if this process holds the lock.
const LOCKED_BY_SELF: &str = "lock hold by current process";

/// Returns [`KvError::InUse`] if `error` is a lock conflict.
pub(crate) fn holder(path: &Path, error: &rocksdb::Error) -> Option<KvError> {
    let text = error.as_ref();
    // If this process holds the POSIX lock, opening and closing the file would release it.
    let holder = match (text.contains(LOCKED_BY_SELF), text.contains(LOCK_CONFLICT)) {
        (true, _) => None,
        (false, true) => Some(owner(&path.join("LOCK"))?),
        (false, false) => return None,
    };
    Some(KvError::InUse {
        path: path.to_owned(),
        holder,
    })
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
