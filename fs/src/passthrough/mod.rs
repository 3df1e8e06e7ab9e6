//! FUSE passthrough: the kernel reads a local block file directly, without requests to the mount (docs/adr/0004).

mod mmap_writes;
mod policy;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use dashmap::DashMap;
use ozone_common::clock::Clock;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::leases::Leases;
use crate::data::flush::Flusher;
use crate::data::mirrors::Mirrors;
use crate::data::read::DataReader;
use crate::data::write::DataWriter;
use crate::kernel::invalidator::Invalidator;
use crate::session::requests::Requests;
use crate::settings::Settings;

/// Moves inodes into and out of passthrough mode.
pub(crate) struct Passthrough {
    /// The inodes in passthrough mode.
    active: DashMap<u64, Arc<Inode>>,
    enabled: AtomicBool,
    leases: Arc<Leases>,
    dirty: Arc<DirtyFiles>,
    invalidator: Arc<Invalidator>,
    requests: Arc<Requests>,
    flusher: Arc<Flusher>,
    reader: Arc<DataReader>,
    mirrors: Arc<Mirrors>,
    writer: Arc<DataWriter>,
    clock: Arc<dyn Clock>,
}

impl Passthrough {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        leases: &Arc<Leases>,
        dirty: &Arc<DirtyFiles>,
        invalidator: &Arc<Invalidator>,
        requests: &Arc<Requests>,
        flusher: &Arc<Flusher>,
        reader: &Arc<DataReader>,
        mirrors: &Arc<Mirrors>,
        writer: &Arc<DataWriter>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            active: DashMap::default(),
            enabled: AtomicBool::new(settings.passthrough),
            leases: leases.clone(),
            dirty: dirty.clone(),
            invalidator: invalidator.clone(),
            requests: requests.clone(),
            flusher: flusher.clone(),
            reader: reader.clone(),
            mirrors: mirrors.clone(),
            writer: writer.clone(),
            clock: clock.clone(),
        })
    }

    /// Returns the inodes in passthrough mode.
    pub(crate) fn active_inodes(&self) -> Vec<Arc<Inode>> {
        self.active.iter().map(|e| e.value().clone()).collect()
    }
}
