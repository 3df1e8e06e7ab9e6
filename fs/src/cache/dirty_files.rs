//! The files with uncommitted data, and the memory that they use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dashmap::DashMap;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

use crate::cache::budget::Budget;
use crate::cache::inode::Inode;
use crate::cache::inode::draft::{Draft, Edit};
use crate::cache::inode::record::DraftRecord;

/// The right to buffer one write. A recall waits until this is dropped.
pub(crate) type Admission<'a> = RwLockReadGuard<'a, ()>;

/// The dirty files of one mount.
pub(crate) struct DirtyFiles {
    files: DashMap<u64, Arc<Inode>>,
    /// The files of object stores that have unpublished changes.
    drafts: DashMap<u64, Arc<Inode>>,
    budget: Budget,
    pressure: Notify,
    admission: RwLock<()>,
    is_closed: AtomicBool,
}

impl DirtyFiles {
    /// `limit` bounds the uncommitted data, in bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            files: DashMap::new(),
            drafts: DashMap::new(),
            budget: Budget::new(limit),
            pressure: Notify::new(),
            admission: RwLock::default(),
            is_closed: AtomicBool::new(false),
        }
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Waits until a writer of `inode` may continue.
    pub(crate) async fn wait_for_room(&self, inode: &Inode) {
        let is_exempt = || {
            let bytes = inode.data().buffer.lock().bytes();
            self.budget.is_within_share(bytes, self.files.len())
        };
        let flushes = &inode.data().writer.flushes;
        flushes.follow(self.budget.wait(is_exempt)).await;
    }

    /// A writer holds the result from its check of the delegation until the bytes are in the buffer.
    pub(crate) fn admit(&self) -> Admission<'_> {
        self.admission.read()
    }

    /// Has all further writes committed before they return.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.drain_admitted();
    }

    /// Must be asked under an [`Admission`].
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Waits for writes that were admitted before a lease or a delegation ended.
    pub(crate) fn drain_admitted(&self) {
        drop(self.admission.write());
    }

    /// The iterator locks a part of the table: do not hold it across an await.
    pub(crate) fn files(&self) -> impl Iterator<Item = Arc<Inode>> {
        self.files.iter().map(|entry| entry.value().clone())
    }

    /// Wakes the background flusher, because writers wait for memory.
    pub(crate) fn signal_pressure(&self) {
        self.pressure.notify_one();
    }

    /// Waits for [`Self::signal_pressure`].
    pub(crate) async fn pressure(&self) {
        self.pressure.notified().await;
    }

    pub(crate) fn track(&self, inode: &Arc<Inode>) {
        self.files.insert(inode.id, inode.clone());
    }

    /// Returns the files with unpublished changes.
    pub(crate) fn drafts(&self) -> Vec<Arc<Inode>> {
        self.drafts
            .iter()
            .map(|entry| entry.value().clone())
            .collect()
    }

    /// Records a change of a file in an object store.
    pub(crate) fn edit_draft(&self, inode: &Arc<Inode>, edit: Edit<'_>) {
        let is_damaged = inode.has_damaged_draft();
        let (failures, mut draft) = (inode.failure_count(), inode.data().draft.lock());
        let is_first = draft.is_none();
        if is_first {
            inode
                .data()
                .was_given_up
                .store(is_damaged, Ordering::Release);
            self.drafts.insert(inode.id, inode.clone());
        }
        *draft = Some(Draft::after(draft.take(), edit, failures, is_damaged));
        if is_first || matches!(edit, Edit::Created | Edit::Emptied) {
            inode.record_draft(draft.as_deref());
        }
    }

    /// Precedes such a change. The next server must publish one that the OM has applied just before a crash.
    pub(crate) fn expect_draft(&self, inode: &Inode, edit: Edit<'_>) {
        if inode.data().draft.lock().is_some() {
            return;
        }
        let is_damaged = inode.has_damaged_draft();
        let (failures, draft) = (inode.failure_count(), inode.data().draft.lock());
        if draft.is_none() {
            let edit = if matches!(edit, Edit::Created) {
                edit
            } else {
                Edit::Other
            };
            inode.record_draft(Some(&*Draft::after(None, edit, failures, is_damaged)));
        }
    }

    /// Continues the changes of the last server.
    pub(crate) fn restore_draft(&self, inode: &Arc<Inode>, record: &DraftRecord) {
        let data = inode.data();
        data.was_given_up
            .store(record.was_given_up, Ordering::Release);
        if record.exists {
            let mut draft = Draft::after(None, Edit::Other, record.failures, false);
            (draft.is_new, draft.is_evicted) = (record.is_new, record.is_evicted);
            *data.draft.lock() = Some(draft);
            self.drafts.insert(inode.id, inode.clone());
        }
    }

    /// Records that those changes are published or given up.
    pub(crate) fn end_draft(&self, inode: &Inode) {
        let mut draft = inode.data().draft.lock();
        *draft = None;
        inode.record_draft(None);
        self.drafts.remove(&inode.id);
    }

    pub(crate) fn untrack(&self, inode: &Inode) {
        self.files.remove(&inode.id);
    }

    /// Removes the file from the dirty files, unless it has buffered data.
    pub(crate) fn untrack_if_clean(&self, inode: &Inode) {
        self.files
            .remove_if(&inode.id, |_, inode| inode.data().buffer.lock().is_clean());
    }
}
