//! The passthrough state of an inode.

use std::sync::Arc;

use crate::cache::backing_file::BackingFile;
use crate::cache::inode::Inode;

#[derive(Default)]
pub(crate) struct PassthroughState {
    backing_file: Option<Arc<BackingFile>>,
    /// Number of handles and mmap watchers that keep the inode in passthrough mode.
    references: u32,
}

impl Inode {
    /// Returns the backing file, if the inode is in passthrough mode.
    pub(crate) fn backing_file(&self) -> Option<Arc<BackingFile>> {
        self.passthrough.lock().backing_file.clone()
    }

    /// Begins passthrough mode with a first handle.
    pub(crate) fn begin_passthrough(&self, backing_file: Arc<BackingFile>) {
        let mut state = self.passthrough.lock();
        debug_assert!(state.backing_file.is_none(), "one registration at a time");
        (state.backing_file, state.references) = (Some(backing_file), 1);
    }

    /// Keeps the inode in passthrough mode, if it is, until [`Inode::leave_passthrough`].
    pub(crate) fn join_passthrough(&self) -> Option<Arc<BackingFile>> {
        let mut state = self.passthrough.lock();
        state.references += u32::from(state.backing_file.is_some());
        state.backing_file.clone()
    }

    /// Drops one reference. The last one ends passthrough mode and returns the backing file.
    pub(crate) fn leave_passthrough(&self) -> Option<Arc<BackingFile>> {
        let mut state = self.passthrough.lock();
        debug_assert!(
            state.references > 0 && state.backing_file.is_some(),
            "inode {} is not in passthrough mode",
            self.id
        );
        state.references = state.references.saturating_sub(1);
        match state.references {
            0 => state.backing_file.take(),
            _ => None,
        }
    }

    /// Advances the backing file's version after a commit of mirrored writes, if it held version `before`.
    pub(crate) async fn mirror_committed(&self, before: Option<u64>) {
        let Some(backing_file) = self.backing_file() else {
            return;
        };
        let mut mirror = backing_file.mirror.lock().await;
        if before.is_some_and(|before| mirror.is_at(before)) {
            mirror.committed(self.with_row(|row| row.data_version));
        }
    }

    /// Marks the backing file as out of date after mirrored writes were lost.
    pub(crate) async fn mark_mirror_stale(&self) {
        if let Some(backing_file) = self.backing_file() {
            backing_file.mirror.lock().await.mark_stale();
        }
    }
}
