//! Keeps the [bases](crate::cache::page_bases) of a file that a program may have mapped for writing.
//!
//! FUSE reports no `mmap`, so that is each file from its first open with `O_RDWR`.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use nix::errno::Errno;
use parking_lot::Mutex;

use crate::cache::inode::Inode;
use crate::cache::inode::end_of_file::Fills;
use crate::cache::page_bases::{Merged, PAGE, Update, padded};
use crate::cache::write_buffer::request::Write;

/// So many bytes of an open file get copies before a second writer is known.
const UNSHARED_COPIES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Mappings {
    /// No page in the kernel is older than this foreign index. If it is `None`, the first use sets it.
    index_at_open: Mutex<Option<u64>>,
    /// The bytes that have entered the page cache since the open, or since the last write that bypassed it.
    filled: AtomicUsize,
    /// The writes whose bytes the kernel's pages may lack.
    bypasses: Mutex<Vec<Range<u64>>>,
    /// The bytes that the kernel may have cleared in its pages, because it took them to be beyond the end of the file.
    cleared: Mutex<Vec<Weak<Range<u64>>>>,
    /// The latest foreign index at a system call's write, and the highest end of such writes at that index.
    own_end: Mutex<(u64, u64)>,
    /// Whether the kernel has ever written a page back.
    has_stores: AtomicBool,
    /// Number of write-backs between their read and their write.
    merges: AtomicU32,
    /// Whether a write-back was refused since the last fsync.
    has_lost_stores: AtomicBool,
}

/// Counts an operation until it is dropped.
pub(crate) struct InProgress<'a>(&'a AtomicU32);

impl<'a> InProgress<'a> {
    fn new(count: &'a AtomicU32) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Lists a write among the bypasses until it is dropped.
pub(crate) struct Bypass<'a>(&'a Mappings, Range<u64>);

impl Drop for Bypass<'_> {
    fn drop(&mut self) {
        let mut all = self.0.bypasses.lock();
        if let Some(at) = all.iter().position(|it| *it == self.1) {
            all.swap_remove(at);
        }
    }
}

impl Mappings {
    fn is_unchanged(&self, index: u64) -> bool {
        *self.index_at_open.lock().get_or_insert(index) == index
    }
}

impl Inode {
    fn mappings(&self) -> Option<&Mappings> {
        self.data_if_any()?.mappings.get()
    }

    pub(crate) fn may_be_mapped(&self) -> bool {
        self.mappings().is_some()
    }

    /// Returns the *foreign index* of the cached row: the log index of another client's last change of the content.
    pub(crate) fn foreign_index(&self) -> u64 {
        let stamp = self.with_row(|row| row.content_stamp).unwrap_or_default();
        ozone_client::model::grants::foreign_index(stamp, self.context.leases.session())
    }

    /// Follows each open. Returns false if the kernel must drop its pages, because they have no bases.
    pub(crate) fn open_mappings(&self, can_store: bool) -> bool {
        let begins = can_store && !self.may_be_mapped();
        if begins || (self.may_be_mapped() && self.is_open_once()) {
            self.restore_mappings(Some(self.foreign_index()));
        }
        !begins || self.page_fills() == Fills::default()
    }

    /// Returns the argument of [`Self::restore_mappings`] for the next server.
    pub(crate) fn index_at_open(&self) -> Option<u64> {
        *self.mappings()?.index_at_open.lock()
    }

    pub(crate) fn restore_mappings(&self, index_at_open: Option<u64>) {
        let mappings = self.data().mappings.get_or_init(Mappings::default);
        let mut index = mappings.index_at_open.lock();
        *index = index_at_open.or(*index);
    }

    /// Follows the last release. The digests stay, as the kernel's pages do.
    pub(crate) fn close_mappings(&self) {
        if let Some(mappings) = self.mappings() {
            mappings.filled.store(0, Ordering::Relaxed);
            self.context.bases.forget_copies(self.id);
            self.record_lost_stores();
        }
    }

    /// Makes a closed file report its lost stores, as after an eviction. In an open one, that would refuse the other pages too.
    pub(super) fn record_lost_stores(&self) {
        if self
            .mappings()
            .is_some_and(|it| it.has_lost_stores.swap(false, Ordering::Relaxed))
        {
            self.change_failures(|failures| {
                failures.add(Errno::EIO.into());
                failures.at_eviction = failures.count();
            });
        }
    }

    pub(crate) fn set_lost_stores(&self, are_lost: bool) {
        if let Some(mappings) = self.mappings() {
            mappings.has_lost_stores.store(are_lost, Ordering::Relaxed);
        }
    }

    /// Prepares a change of the bases of `bytes`. Only a write-back has no `index`.
    fn base_update(&self, index: Option<u64>, bytes: Range<u64>) -> Option<Update> {
        let mappings = self.mappings()?;
        let is_replaced =
            |it: &Range<u64>| index.is_some() && bytes.start <= it.start && it.end <= bytes.end;
        let stays = |it: &Weak<Range<u64>>| it.upgrade().is_some_and(|it| !is_replaced(&it));
        mappings.cleared.lock().retain(stays);
        let length = (bytes.end - bytes.start) as usize;
        let is_shared = !mappings.is_unchanged(self.foreign_index()) || self.has_other_writer();
        let filled = mappings.filled.fetch_add(length, Ordering::Relaxed);
        Some(Update {
            ino: self.id,
            index,
            copies: is_shared || filled < UNSHARED_COPIES,
            is_recorded: is_shared,
        })
    }

    /// Records that the pages of `bytes` have `data`, and then zeros. `index` is the foreign index from before it was read.
    pub(crate) fn set_bases(&self, bytes: Range<u64>, data: &[u8], index: Option<u64>) {
        let Some(update) = self.base_update(index, bytes.clone()) else {
            return;
        };
        let (whole, mut rest) = data.split_at(data.len() / PAGE * PAGE);
        self.context.bases.update(update, bytes.start, whole);
        for offset in (bytes.start + whole.len() as u64..bytes.end).step_by(PAGE) {
            let page = padded(std::mem::take(&mut rest));
            self.context.bases.update(update, offset, &page);
        }
    }

    /// Records that the kernel has written `data` back.
    pub(crate) fn note_write_back(&self, write: Write, data: &[u8]) {
        if let Some(mappings) = self.mappings() {
            mappings.has_stores.store(true, Ordering::Relaxed);
            self.set_bases(write.bytes(), data, None);
        }
    }

    /// Records the start of a write that ends at `end`.
    pub(crate) fn note_own_end(&self, end: u64) {
        if let Some(mappings) = self.mappings() {
            let new = (self.foreign_index(), end);
            let mut own_end = mappings.own_end.lock();
            *own_end = new.max(*own_end);
        }
    }

    /// Whether a write of this mount has reached `size` since the last change by another client.
    pub(crate) fn is_own_size(&self, size: u64) -> bool {
        let wanted = (self.foreign_index(), size);
        self.mappings()
            .is_some_and(|it| *it.own_end.lock() >= wanted)
    }

    /// Whether a program is known to store to a mapping of the file.
    pub(crate) fn has_stores(&self) -> bool {
        self.mappings()
            .is_some_and(|it| it.has_stores.load(Ordering::Relaxed))
    }

    /// Adds `bytes` to the [`Self::gaps`], until they are dropped or the kernel gets their content again.
    pub(crate) fn note_cleared(&self, bytes: &Arc<Range<u64>>) {
        if let Some(mappings) = self.mappings() {
            mappings.cleared.lock().push(Arc::downgrade(bytes));
        }
    }

    /// Returns the ranges in which a zero in the kernel's pages is no store.
    pub(crate) fn gaps(&self) -> Vec<Range<u64>> {
        let mut gaps = self.bypasses();
        if let Some(mappings) = self.mappings() {
            let cleared = mappings.cleared.lock();
            gaps.extend(
                cleared
                    .iter()
                    .filter_map(Weak::upgrade)
                    .map(Arc::unwrap_or_clone),
            );
        }
        gaps
    }

    /// Records that a system call has put `data` into the kernel's pages.
    pub(crate) fn patch_bases(&self, offset: u64, data: &[u8]) {
        let bytes = offset..offset + data.len() as u64;
        if let Some(update) = self.base_update(Some(self.foreign_index()), bytes) {
            self.context.bases.update(update, offset, data);
        }
    }

    /// Whether the pages of a write-back may lack another client's change up to the foreign `index`.
    pub(crate) fn are_pages_outdated(&self, write: Write, index: u64) -> bool {
        self.mappings().is_some_and(|it| !it.is_unchanged(index))
            && !self.context.bases.are_at(self.id, write.bytes(), index)
    }

    /// Returns the writes of this mount that pages may lack.
    pub(crate) fn bypasses(&self) -> Vec<Range<u64>> {
        self.mappings()
            .map_or_else(Vec::new, |it| it.bypasses.lock().clone())
    }

    /// Whether a write under a delegation neither needs a merge nor disturbs one.
    pub(crate) fn passes_unmerged(&self, write: Write) -> bool {
        let needs_merge =
            || !self.gaps().is_empty() || self.are_pages_outdated(write, self.foreign_index());
        self.mappings().is_none_or(|it| {
            it.merges.load(Ordering::SeqCst) == 0 && !(write.from_mapping && needs_merge())
        })
    }

    /// Begins a change of `bytes` that the pages may lack. The result must last until the kernel has dropped them.
    pub(crate) fn begin_bypass(&self, bytes: Range<u64>) -> Option<Bypass<'_>> {
        let mappings = self.mappings()?;
        mappings.filled.store(0, Ordering::Relaxed);
        mappings.bypasses.lock().push(bytes.clone());
        Some(Bypass(mappings, bytes))
    }

    /// Stops the admission of other writes until the result is dropped.
    pub(crate) fn begin_merge(&self) -> Option<InProgress<'_>> {
        self.mappings().map(|it| InProgress::new(&it.merges))
    }

    /// See [`crate::cache::page_bases::PageBases::merge`].
    pub(crate) fn merge(
        &self,
        offset: u64,
        written: &[u8],
        stored: &[u8],
        own_writes: Option<&[Range<u64>]>,
    ) -> Merged {
        let bases = &self.context.bases;
        bases.merge((self.id, offset), written, stored, own_writes)
    }
}
