//! The limit of a commit, shared by the OM and the mount.

use crate::namespace::CommitRequest;

impl CommitRequest {
    /// Maximum number of inline bytes. A mount needs that many for content that it has acknowledged, and no datanode
    /// accepts.
    pub const MAX_INLINE: usize = 1 << 20;
}
