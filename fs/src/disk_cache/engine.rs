//! The use of foyer, which indexes, checksums, evicts and recovers the pages.

use bytes::Bytes;
use foyer::{
    BlockEngineConfig, DeviceBuilder, FifoConfig, FsDeviceBuilder, HybridCache, HybridCacheBuilder,
    HybridCachePolicy, Load, RecoverMode,
};
use ozone_client::data::PAGE_BYTES;
use ozone_macros::boxed_async;

use crate::disk_cache::directory::{Directory, OpenError};

/// Maximum pages in one write.
pub(super) const BATCH_PAGES: usize = 64;
/// Holds a whole batch with its headers, and the whole windows of encrypted pages: foyer silently drops the entries that do not fit.
const BUFFER_BYTES: usize = BATCH_PAGES * (PAGE_BYTES as usize + (16 << 10));

/// An open cache. It must outlive the runtime that has opened it, whose threads use its descriptors by number.
pub(super) struct Engine {
    cache: HybridCache<Bytes, Bytes>,
    directory: Directory,
}

#[boxed_async]
impl Engine {
    /// Reads the index. Blocks the current runtime, which also does all later I/O.
    pub(super) async fn open(directory: Directory) -> Result<Self, OpenError> {
        let device = FsDeviceBuilder::new(directory.segments())
            .with_capacity((directory.segment_count() * directory.segment_bytes()) as usize)
            .with_direct(directory.supports_direct_io())
            .build()
            .map_err(Box::new)?;
        let engine = BlockEngineConfig::new(device)
            .with_block_size(directory.segment_bytes() as usize)
            .with_buffer_pool_size(BUFFER_BYTES)
            .with_submit_queue_size_threshold(BUFFER_BYTES);
        // The kernel's page cache takes the place of the tier in memory.
        let builder = HybridCacheBuilder::<Bytes, Bytes>::new()
            .with_policy(HybridCachePolicy::WriteOnInsertion)
            .with_flush_on_close(false)
            .memory(1)
            .with_shards(1)
            .with_eviction_config(FifoConfig::default())
            .storage()
            .with_engine_config(engine)
            .with_recover_mode(RecoverMode::Quiet);
        let cache = builder.build().await.map_err(Box::new)?;
        directory.reserve()?;
        Ok(Self { cache, directory })
    }

    /// Returns the bytes that fit without eviction. One segment stays free, one is partly filled, and each has a rest.
    pub(super) fn capacity(&self) -> u64 {
        (self.directory.segment_count() - 2) * (self.directory.segment_bytes() - PAGE_BYTES)
    }

    /// Returns the bytes of the capacity that earlier mounts have taken.
    pub(super) fn recovered_bytes(&self) -> u64 {
        self.directory.used_segments() * (self.directory.segment_bytes() - PAGE_BYTES)
    }

    /// Whether the index has the hash of `key`.
    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.cache.storage().may_contains(key)
    }

    /// Returns a page whose checksum and whole key match.
    pub(super) async fn read(&self, key: &Bytes) -> Option<Bytes> {
        match self.cache.storage().load(key).await.ok()? {
            Load::Entry { value, .. } => Some(value),
            Load::Piece { piece, .. } => Some(piece.value().clone()),
            Load::Miss | Load::Throttled => None,
        }
    }

    pub(super) fn remove(&self, key: &Bytes) {
        self.cache.storage().delete(key);
    }

    /// Writes up to [`BATCH_PAGES`] new pages. Returns false after an error, which foyer reports only by its index.
    pub(super) async fn write(&self, pages: &[(Bytes, Bytes)]) -> bool {
        for (key, page) in pages {
            self.cache.insert(key.clone(), page.clone());
        }
        self.cache.storage().wait().await;
        pages.iter().all(|(key, _)| self.contains(key))
    }
}
