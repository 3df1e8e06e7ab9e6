//! The limit of a commit, shared by the OM and the mount.

use crate::namespace::CommitRequest;
use crate::om::{CopyKeyResponse, PutKeyResponse};

impl CommitRequest {
    /// Maximum number of inline bytes. A mount needs that many for content that it has acknowledged, and no datanode
    /// accepts.
    pub const MAX_INLINE: usize = 1 << 20;
}

impl PutKeyResponse {
    /// Returns the reply for a copy whose data the client has written itself.
    pub fn into_copy(self, etag: String) -> CopyKeyResponse {
        CopyKeyResponse {
            modification_time: self.modification_time,
            version_id: self.version_id,
            encryption: self.encryption,
            expiry: self.expiry,
            etag: self.etag.or(Some(etag)),
        }
    }
}
