//! The table of open files and directories.

pub(crate) mod open;
pub(crate) mod owners;
pub(crate) mod record;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use dashmap::DashMap;
use nix::errno::Errno;

use crate::cache::inode::Inode;
use crate::cache::listing::DirHandle;
use crate::cache::numbers::next_handle;
use crate::cache::write_buffer::request::Write;
use crate::errno::Result;
use crate::ledger::Ledger;

/// An open file.
pub(crate) struct FileHandle {
    pub(crate) inode: Arc<Inode>,
    pub(crate) writable: bool,
    /// Whether writes bypass the page cache.
    pub(crate) direct: bool,
    /// Whether the mount keeps its reads in memory, in place of the page cache.
    pub(crate) keeps_reads: bool,
    /// Whether a close may store the file in the page cache. Such a handle has no mapping.
    pub(crate) populates: bool,
    /// Whether a descriptor was closed, so that the handle's release probably follows.
    pub(crate) closing: AtomicBool,
    /// Whether its last lock request has found that another mount has the database open.
    pub(crate) has_met_other_mount: AtomicBool,
    /// The file's count of write-back errors when this handle last reported one.
    pub(crate) failures_seen: AtomicU64,
    /// The same for close, which reports each failure once by itself.
    pub(crate) failures_closed: AtomicU64,
    /// The file's count of evictions at the open.
    pub(crate) evictions: u32,
    /// The user that has opened it, if it may write.
    pub(crate) user: std::sync::OnceLock<Arc<str>>,
    /// Set if the handle has created or may change a file of an object store.
    pub(crate) owners: std::sync::OnceLock<Arc<owners::Owners>>,
}

impl FileHandle {
    /// Fails with EIO once the file has lost changes or locks with a session, as if this handle's process had crashed.
    pub(crate) fn check_not_evicted(&self) -> Result<()> {
        match self.evictions == self.inode.eviction_count() {
            true => Ok(()),
            false => Err(Errno::EIO.into()),
        }
    }

    /// Fails from a loss of written data until fsync has reported it: further writes would leave a gap in the file.
    pub(crate) fn check_no_loss(&self) -> Result<()> {
        self.inode
            .unreported_failure(&self.failures_seen)
            .map_or(Ok(()), Err)
    }

    /// Fails if a loss forbids the write.
    ///
    /// Suppose that process A maps a file, closes it and stores to it, and a crash then loses a write of B. The kernel still has
    /// the pages of A, and no call of A could report their refusal. So they pass, unless they would leave a gap.
    pub(crate) fn check_write(&self, write: Write) -> Result<()> {
        let inode = &self.inode;
        if write.from_mapping
            && inode.has_only_crashed_since(self.evictions)
            && inode.has_closing_writer()
            && !inode.is_in_object_store()
            && write.offset <= inode.attr().size
        {
            return Ok(());
        }
        self.check_not_evicted()?;
        match write.append {
            true => Ok(()),
            false => self.check_no_loss(),
        }
    }

    /// Fails with the write-back error that this handle has not reported yet, if any.
    pub(crate) fn report_failure(&self) -> Result<()> {
        self.inode.report_failure(&self.failures_seen)
    }
}

#[derive(Clone)]
enum Handle {
    File(Arc<FileHandle>),
    Dir(Arc<DirHandle>),
}

/// Open files and directories by number; numbers are not reused.
#[derive(Default)]
pub(crate) struct HandleTable {
    /// Whether the kernel allows mmap on direct I/O handles.
    direct_mmap: AtomicBool,
    always_direct: bool,
    clears_writes: bool,
    handles: DashMap<u64, Handle>,
    ledger: Ledger,
}

impl HandleTable {
    fn add(&self, handle: Handle) -> u64 {
        let number = next_handle();
        self.handles.insert(number, handle);
        number
    }

    /// Fails with ESTALE for an unknown handle, which is one of an earlier epoch.
    fn get(&self, number: u64) -> Result<Handle> {
        self.handles
            .get(&number)
            .map(|found| found.value().clone())
            .ok_or_else(|| Errno::ESTALE.into())
    }

    /// Returns the number of the new handle.
    pub(crate) fn add_file(&self, handle: FileHandle) -> u64 {
        if handle.writable {
            handle.inode.add_writing_handle();
        }
        self.add(Handle::File(Arc::new(handle)))
    }

    /// Returns the number of the new handle.
    pub(crate) fn add_dir(&self, handle: DirHandle) -> u64 {
        self.add(Handle::Dir(Arc::new(handle)))
    }

    /// Fails unless `number` is an open file.
    pub(crate) fn file(&self, number: u64) -> Result<Arc<FileHandle>> {
        match self.get(number)? {
            Handle::File(file) => Ok(file),
            Handle::Dir(_) => Err(Errno::EBADF.into()),
        }
    }

    /// Like [`Self::file`], for a call that uses the content.
    pub(crate) fn usable_file(&self, number: u64) -> Result<Arc<FileHandle>> {
        let file = self.file(number)?;
        file.check_not_evicted().map(|()| file)
    }

    /// Fails unless `number` is an open directory.
    pub(crate) fn dir(&self, number: u64) -> Result<Arc<DirHandle>> {
        match self.get(number)? {
            Handle::Dir(dir) => Ok(dir),
            Handle::File(_) => Err(Errno::EBADF.into()),
        }
    }

    /// Fails unless `number` is an open file.
    pub(crate) fn remove_file(&self, number: u64) -> Result<Arc<FileHandle>> {
        let file = self.file(number)?;
        if self.handles.remove(&number).is_some() && file.writable {
            file.inode.drop_writing_handle();
        }
        Ok(file)
    }

    /// Whether any file or directory is open.
    pub(crate) fn has_handles(&self) -> bool {
        !self.handles.is_empty()
    }

    /// Whether any open file may have a mapping that can store to it.
    pub(crate) fn may_have_mappings(&self) -> bool {
        let is_mapped =
            |it: &Handle| matches!(it, Handle::File(file) if file.inode.may_be_mapped());
        self.handles.iter().any(|it| is_mapped(it.value()))
    }

    /// Returns the file of each handle.
    pub(crate) fn open_files(&self) -> Vec<Arc<Inode>> {
        let files = self.handles.iter().filter_map(|it| match it.value() {
            Handle::File(file) => Some(file.inode.clone()),
            Handle::Dir(_) => None,
        });
        files.collect()
    }

    pub(crate) fn remove_dir(&self, number: u64) {
        self.handles.remove(&number);
    }
}
