//! The conflict rule of file locks, shared by the OM and the mount.

use ozone_proto::namespace::FileLock;

/// The limits and conflicts of file locks.
pub trait LockRules {
    /// Maximum number of locks on one file, of all sessions together.
    const MAX_PER_FILE: usize = 4096;
    /// Maximum number of locks held through one mount.
    const MAX_PER_MOUNT: usize = 50_000;

    /// Whether both locks have one owner and one kind, so that the later one replaces the earlier.
    fn same_owner(&self, other: &Self) -> bool;

    /// Whether the two locks exclude each other. As on Linux, `flock` and `fcntl` locks never do.
    fn conflicts_with(&self, other: &Self) -> bool;
}

impl LockRules for FileLock {
    fn same_owner(&self, other: &Self) -> bool {
        (self.session, self.owner, self.flock) == (other.session, other.owner, other.flock)
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.start <= other.end
            && other.start <= self.end
            && self.flock == other.flock
            && (self.exclusive || other.exclusive)
            && !self.same_owner(other)
    }
}
