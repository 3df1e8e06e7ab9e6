//! Ends the delegations and the locks of a session that the OM has ended, and drops the buffered writes of open files.
//!
//! Other clients may have used the same files and names since. So only the write-back queue reaches the OM through the next
//! session, each change with a condition. It has all data of closed files. The descriptors of the others report their loss.

use std::sync::Arc;

use nix::errno::Errno;
use ozone_common::clock::Clock;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::session::lock_table::Locks;
use crate::session::losses::Losses;
use crate::write_back_queue::WriteBackQueue;

/// All that ends with a session.
pub(crate) struct Eviction {
    pub(crate) leases: Arc<Leases>,
    pub(crate) inodes: Arc<InodeTable>,
    pub(crate) dirty: Arc<DirtyFiles>,
    pub(crate) queue: Arc<WriteBackQueue>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Eviction {
    /// Must precede the first use of the next session, and may be repeated. Flushes and batches free the memory later.
    pub(super) fn drop_unsent(&self) {
        self.leases.invalidate_all();
        self.queue.session_expired(self.locks.may_have_guarded());
        for file in self.inodes.open() {
            let Some(data) = file.data_if_any() else {
                continue;
            };
            let mut delegation = data.delegation.lock();
            // Its further parts would follow the writes of others.
            if delegation.is_appending(self.clock.monotonic()) {
                file.record_eviction();
            }
            delegation.end_append();
        }
        self.dirty.drain_admitted();
        for file in Vec::from_iter(self.dirty.files()) {
            let mut buffer = file.data().buffer.lock();
            let is_lost = !buffer.is_queued() && buffer.lose();
            drop(buffer);
            if is_lost {
                self.record_loss(&file);
                if !file.is_open() {
                    // Its program may have removed another copy since.
                    self.queue.cancel_dependent_parts();
                }
            }
        }
        for file in self.dirty.drafts() {
            let began = file.data().draft.lock().as_mut().map(|draft| {
                draft.is_evicted = true;
                file.record_draft(Some(&**draft));
                draft.failures
            });
            if began == Some(file.failure_count()) {
                self.record_loss(&file);
            } else if began.is_some() {
                file.record_eviction();
            }
        }
        for id in self.locks.lose() {
            if let Some(file) = self.inodes.peek(id) {
                file.record_eviction();
            }
        }
    }

    fn record_loss(&self, file: &Inode) {
        tracing::error!(inode = file.id, name = ?file.reference().name, "the session has ended: {}", file.describe_loss());
        self.losses.record();
        file.record_failure(Errno::EIO.into());
        file.record_eviction();
    }
}
