//! The state of a file that is read or written.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ozone_client::FileReader;
use parking_lot::Mutex;

use crate::cache::handles::owners::Owners;
use crate::cache::inode::Version;
use crate::cache::inode::append_order::Part;
use crate::cache::inode::draft::Draft;
use crate::cache::inode::end_of_file::EndOfFile;
use crate::cache::inode::forfeiture::Forfeiture;
use crate::cache::inode::mappings::Mappings;
use crate::cache::inode::vector_appends::VectorAppends;
use crate::cache::inode::write_delegation::Delegation;
use crate::cache::inode::writer_lock::WriterLock;
use crate::cache::inode::writing::Writing;
use crate::cache::write_buffer::WriteBuffer;
use crate::wire;

#[derive(Default)]
pub(crate) struct FileData {
    /// The load of the file counts for the user of its last open. `None` for the mount's own user.
    pub(crate) user: Mutex<Option<Arc<str>>>,
    /// The data version when the OM last granted a lock; the kernel has no older pages.
    pub(crate) version_at_last_lock: Mutex<Option<u64>>,
    pub(crate) buffer: Mutex<WriteBuffer>,
    /// The end of the file in the kernel's page cache.
    pub(crate) end: Mutex<EndOfFile>,
    /// Keeps a truncation on this mount apart from `Invalidator::raise_size`, which could undo it in the kernel.
    pub(crate) kernel_size: tokio::sync::Mutex<()>,

    /// Locked while a system call changes the size at the OM. Holds the last such call.
    pub(crate) resize: tokio::sync::Mutex<Option<AnsweredCall>>,
    /// Set once a handle could map the file for writing.
    pub(super) mappings: std::sync::OnceLock<Mappings>,
    /// Locked during an append. Holds the last one.
    pub(super) last_append: std::sync::OnceLock<Arc<tokio::sync::Mutex<Part>>>,
    pub(super) vector_appends: Mutex<VectorAppends>,
    /// The right to buffer writes.
    pub(crate) delegation: Mutex<Delegation>,
    /// Held while a write waits for a delegation, or is committed without one.
    pub(crate) unadmitted: tokio::sync::Mutex<()>,
    /// Writes to datanodes. Locked for a whole flush, so that flushes are ordered.
    pub(crate) writer: WriterLock,
    pub(crate) forfeiture: Forfeiture,
    /// Held while the mount populates the kernel's page cache for the file.
    pub(crate) populating: tokio::sync::Mutex<()>,
    /// Notified when a flush has put its last commit into the write-back queue.
    pub(crate) commit_queued: tokio::sync::Notify,
    /// Set while the write-back queue waits for the flush to repeat a refused commit. Receives whether it succeeded.
    pub(crate) retry: Mutex<Option<tokio::sync::oneshot::Sender<bool>>>,
    /// The last of the row's `linked_copies` when none of them had a name.
    pub(crate) removed_copy: std::sync::atomic::AtomicU64,
    /// Whether a flush has timed out, and the OM may still apply its commit.
    pub(crate) may_commit_late: AtomicBool,
    /// Whether a program has called fsync on the file.
    pub(crate) was_synced: AtomicBool,
    /// Locked last.
    pub(super) writing: Mutex<Writing>,
    /// In an object store: the unpublished changes.
    pub(crate) draft: Mutex<Option<Box<Draft>>>,
    /// Each change shares this lock, and a publication holds it alone.
    pub(crate) publishing: tokio::sync::RwLock<()>,
    /// The same for the pages of mappings.
    pub(crate) publishing_pages: tokio::sync::RwLock<()>,
    /// Whether the last changes were lost. Their draft stays at the OM while the file is open.
    pub(crate) was_given_up: std::sync::atomic::AtomicBool,
    /// The owners of the handles that may change such a file.
    pub(crate) editors: Mutex<Vec<Arc<Owners>>>,
    /// Reads committed data. Created by the first read.
    pub(crate) reader: Mutex<Option<Reader>>,
}

impl FileData {
    /// See [`FileReader::follow_change`]. Must precede the update of the cached row, after which a read drops the old map.
    pub(crate) fn follow_change(&self, commit: Option<&wire::CommitRequest>, found: &wire::Inode) {
        if let Some(cached) = &*self.reader.lock() {
            cached.reader.follow_change(commit, found);
        }
    }
}

/// A reader, and the file version that its extent map belongs to.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) reader: Arc<FileReader>,
    pub(crate) version: Version,
}

/// A system call whose thread may not have taken its reply yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct AnsweredCall {
    /// The thread, and its CPU time before the reply.
    pub(crate) thread: Option<(NonZeroU32, Duration)>,
    /// Monotonic time from which the reply counts as taken.
    pub(crate) deadline: Duration,
}
