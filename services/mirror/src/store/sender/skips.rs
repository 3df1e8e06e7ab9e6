//! Files that the source cannot read. Their names follow the source, while their chunks are those of the last good copy.

use super::{ALL_CHUNKS, File, Sender};
use crate::error::{MirrorError, Result};
use crate::store::format::{Key, Record};

/// Files that are retried together.
const BATCH: usize = 1000;

impl Sender<'_> {
    /// Sends the marked files again, and forgets those that have no content any more.
    pub(super) async fn retry_skipped(&mut self) -> Result<()> {
        self.stale = self.index.skipped(&self.base).await?;
        self.marked = self.index.skipped(&self.tree).await?;
        // A file that only this round has marked keeps the copy that its change has given it.
        let mut due = &self.marked & &self.stale;
        let names = self.round.names_of(&due).await?;
        for file in names.iter().filter_map(File::of) {
            due.remove(&file.id);
        }
        for gone in due {
            self.unmark(gone);
        }
        for changes in names.chunks(BATCH) {
            self.send_content(changes).await?;
        }
        Ok(())
    }

    pub(super) fn unmark(&mut self, file: u64) {
        if self.marked.remove(&file) {
            self.update(Record {
                key: Key::Skipped(file).encode(),
                value: None,
            });
        }
    }

    /// Returns `error` unless it is that of reading the file.
    pub(super) async fn skip(&mut self, file: &File, error: MirrorError) -> Result<()> {
        if !matches!(error, MirrorError::Unreadable(_)) {
            return Err(error);
        }
        self.round.meter.skip(&file.entry.path, error);
        self.keep_good_copy(file).await
    }

    /// Gives the file the chunks that it has in the last round, or else those of the file that it has replaced.
    pub(super) async fn keep_good_copy(&mut self, file: &File) -> Result<()> {
        let (mut holder, path) = (file.id, Some(&file.entry.path[..]));
        let mut mark = self.index.mark(&self.base, holder, path).await?;
        if let (None, Some(replaced)) = (&mark.good, file.replaced) {
            (holder, mark) = (replaced, self.index.mark(&self.base, replaced, path).await?);
        }
        let has_copy = mark.good.is_some();
        self.failed.insert(file.id, has_copy);
        // The mark comes first: after a checkpoint among the next steps, a resumed round sends the file whole.
        self.marked.insert(file.id);
        self.tree.has_skips = true;
        for record in mark.records(file.id) {
            self.update(record);
        }
        let keys = Key::Chunk(file.id, ALL_CHUNKS.start).up_to(Key::Chunk(file.id, ALL_CHUNKS.end));
        for (_, value) in self.updates.range_mut(keys) {
            *value = None;
        }
        self.remove_stored_chunks(file, ALL_CHUNKS).await?;
        if has_copy {
            self.inherit_chunks(file, holder, &[]).await?;
        }
        self.checkpoint_if_due().await
    }
}
