//! The conflict rule of file locks, shared by the OM and the mount.

use crate::namespace::FileLock;

impl FileLock {
    /// Maximum number of locks on one file, of all sessions together.
    pub const MAX_PER_FILE: usize = 4096;
    /// Maximum number of locks held through one mount.
    pub const MAX_PER_MOUNT: usize = 50_000;

    /// Whether both locks have one owner and one kind, so that the later one replaces the earlier.
    pub fn same_owner(&self, other: &Self) -> bool {
        (self.session, self.owner, self.flock) == (other.session, other.owner, other.flock)
    }

    /// Whether the two locks exclude each other. As on Linux, `flock` and `fcntl` locks never do.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.start <= other.end
            && other.start <= self.end
            && self.flock == other.flock
            && (self.exclusive || other.exclusive)
            && !self.same_owner(other)
    }
}
