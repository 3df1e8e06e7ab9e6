//! Reads of blocks.

mod passthrough;
mod peer;
mod ranges;
mod replicas;
mod short_circuit;

use std::sync::Arc;

use bytes::Bytes;

use crate::datanodes::Datanodes;
use crate::error::Result;
use crate::location::BlockRange;
use short_circuit::LocalFileCache;

pub use passthrough::{MIN_PASSTHROUGH_SIZE, ShareOutcome, SharedBlockFile};
pub use peer::fetch_from_peer;
pub use ranges::read_ranges;

/// Reads the blocks of one file, and keeps a few local block files open. Reads may run concurrently.
#[derive(Debug)]
pub struct BlockReader {
    datanodes: Arc<Datanodes>,
    local_files: LocalFileCache,
}

impl BlockReader {
    /// Creates a reader without open files.
    pub fn new(datanodes: Arc<Datanodes>) -> Self {
        Self {
            datanodes,
            local_files: LocalFileCache::default(),
        }
    }

    /// Returns all of `range` from any replica, verified and decrypted.
    pub async fn read(&self, range: &BlockRange) -> Result<Vec<Bytes>> {
        let stored = replicas::fetch(&self.datanodes, &self.local_files, range).await?;
        Ok(range.decrypt(stored))
    }

    /// Requests a backing file. `range` must be the start of an unencrypted block with a replica on this host.
    pub async fn backing_file(&self, range: BlockRange) -> Result<ShareOutcome> {
        passthrough::share(self.datanodes.clone(), range).await
    }

    /// Closes the local block files. Later reads request them again.
    pub fn close_files(&self) {
        self.local_files.close();
    }
}
