//! One change in the write-back queue.

use std::sync::Arc;

use bytes::Bytes;
use ozone_client::model::grants::foreign_index;
use ozone_macros::boxed_async;
use tokio::sync::oneshot;

use crate::cache::inode::Inode;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::write_buffer::dirty_map::Piece;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::ledger::Record;
use crate::wire::batch_part::Change;
use crate::wire::extent::Source;
use crate::wire::{self, BatchPart};
use crate::write_back_queue::upload::Upload;

/// Estimated size in bytes of a part without its variable fields, and of an extent.
const PART_OVERHEAD: usize = 256;
const EXTENT_OVERHEAD: usize = 48;

/// A name in a directory.
pub(crate) struct EntryName {
    pub(crate) dir: Arc<Inode>,
    pub(crate) name: Bytes,
}

/// The state of a file when a change of it was queued. After an eviction, the change depends on it.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Basis {
    /// The log index of another client's last change of the content that the part writes, truncates or removes.
    pub(crate) content: u64,
    /// The same for the mode, the owner and the modification time of the part's inode.
    pub(crate) attributes: u64,
    /// The number of that inode's write-back errors.
    pub(crate) failures: u64,
}

/// One queued change. Each inode that it lists counts it as a queued change.
pub(crate) struct Part {
    /// `None` for a commit of file content, which needs no rights of a user. It only names its writer.
    pub(crate) caller: Option<Caller>,
    pub(crate) change: BatchPart,
    /// The inode that is changed, created or unlinked.
    pub(crate) inode: Arc<Inode>,
    /// The inode that a rename replaces.
    pub(crate) replaced: Option<Arc<Inode>>,
    /// The names that are added, replaced or removed.
    pub(crate) entries: Vec<EntryName>,
    /// Unique to this part.
    pub(crate) queued_at: RequestEpoch,
    pub(crate) basis: Basis,
    /// Whether this commit completes a flush, for which `close` and `rename` no longer wait.
    pub(crate) completes_flush: bool,
    /// Whether the part is rolled back instead of sent.
    pub(crate) cancelled: bool,
    /// Receives the outcome, if a task waits for it.
    pub(crate) reply: Option<oneshot::Sender<Result<wire::Inode>>>,
    /// Supplies the extents of a commit.
    pub(crate) upload: Option<Upload>,
    /// Estimated size.
    pub(crate) bytes: usize,
    /// Must outlive the effects of the outcome on the caches and the queue.
    pub(crate) record: Option<Record>,
}

#[boxed_async]
impl Part {
    /// A change of `inode` alone, made at the wall time `time_ns`.
    pub(crate) fn new(
        caller: Option<Caller>,
        inode: Arc<Inode>,
        mut change: Change,
        time_ns: u64,
        leases: &Leases,
    ) -> Self {
        if let Change::Commit(commit) = &mut change
            && commit.writer.is_empty()
        {
            commit.writer = inode.writer_name();
        }
        Self {
            caller,
            bytes: PART_OVERHEAD + variable_bytes(&change),
            change: BatchPart {
                time_ns,
                change: Some(change),
                precondition: None,
                finishes: false,
            },
            inode,
            replaced: None,
            entries: Vec::new(),
            queued_at: leases.change_epoch(),
            basis: Basis::default(),
            completes_flush: false,
            cancelled: false,
            reply: None,
            upload: None,
            record: None,
        }
    }

    /// Returns the change to send under `session`. Waits for the upload.
    pub(crate) async fn change_to_send(&mut self, session: u64) -> BatchPart {
        let mut part = self.change.clone();
        if let (Some(upload), Some(Change::Commit(commit))) = (&self.upload, &mut part.change) {
            // A user may commit only the blocks of a named session.
            (commit.extents, commit.session) = (upload.extents().await, session);
        }
        part
    }

    /// Records the [`Basis`], from the cached rows.
    pub(super) fn record_basis(&mut self, session: u64) {
        let index =
            |stamp: Option<wire::WriteStamp>| foreign_index(stamp.unwrap_or_default(), session);
        let file = self.removed().unwrap_or(&self.inode);
        self.basis = Basis {
            content: index(file.with_row(|row| row.content_stamp)),
            attributes: index(self.inode.with_row(|row| row.attribute_stamp)),
            failures: self.inode.failure_count(),
        };
    }

    /// Returns the bytes of a buffered commit, unless the mount no longer has them or a flush will report their loss.
    pub(crate) fn unsent_data(&self) -> Option<Vec<Piece>> {
        let commit = match &self.change.change {
            Some(Change::Commit(commit)) if commit.fencing_token.is_some() => commit,
            _ => return None,
        };
        if let Some(upload) = &self.upload {
            return Some(upload.pieces().to_vec());
        }
        if self.completes_flush {
            let buffer = self.inode.data().buffer.lock();
            return buffer.queued_in_flight(self.queued_at.epoch);
        }
        let piece = |extent: &wire::Extent| match &extent.source {
            Some(Source::Inline(inline)) => Some((extent.file_offset, inline.data.clone())),
            _ => None,
        };
        let pieces: Option<_> = commit.extents.iter().map(piece).collect();
        pieces.filter(|_| self.reply.is_none())
    }

    /// Returns the inode that loses a name.
    pub(crate) fn removed(&self) -> Option<&Arc<Inode>> {
        match self.change.change {
            Some(Change::Unlink(_)) => Some(&self.inode),
            _ => self.replaced.as_ref(),
        }
    }

    /// Whether the part stores data or gives it a name, so that a program may remove another copy afterwards.
    pub(crate) fn saves_data(&self) -> bool {
        matches!(
            self.change.change,
            Some(Change::Commit(_) | Change::Link(_) | Change::Rename(_) | Change::Publish(_))
        )
    }

    /// Whether the part removes a file, or gives a name to one that has lost changes.
    pub(crate) fn is_unsafe_after_loss(&self) -> bool {
        let names = matches!(
            self.change.change,
            Some(Change::Link(_) | Change::Rename(_) | Change::Publish(_))
        );
        self.removed().is_some() || (names && self.inode.failure_count() > 0)
    }

    pub(crate) fn is_commit(&self) -> bool {
        matches!(self.change.change, Some(Change::Commit(_)))
    }

    /// Returns the commit, unless an upload supplies its extents.
    pub(crate) fn whole_commit(&self) -> Option<&wire::CommitRequest> {
        match &self.change.change {
            Some(Change::Commit(commit)) if self.upload.is_none() => Some(commit),
            _ => None,
        }
    }

    /// Whether the part has set the size in the cached row. That includes a buffered preallocation.
    pub(crate) fn is_truncation(&self) -> bool {
        match &self.change.change {
            Some(Change::SetAttr(request)) => request.size.is_some(),
            Some(Change::Commit(commit)) => commit.preallocate.and(commit.fencing_token).is_some(),
            _ => false,
        }
    }
}

fn variable_bytes(change: &Change) -> usize {
    let extent_bytes = |extent: &wire::Extent| match &extent.source {
        Some(Source::Inline(inline)) => EXTENT_OVERHEAD + inline.data.len(),
        _ => EXTENT_OVERHEAD,
    };
    match change {
        Change::Create(r) => r.name.len() + r.symlink_target.len(),
        Change::SetAttr(r) => r
            .set_xattrs
            .iter()
            .map(|x| x.name.len() + x.value.len())
            .sum(),
        Change::Commit(r) => r.extents.iter().map(extent_bytes).sum(),
        Change::Unlink(r) => r.name.len(),
        Change::Rename(r) => r.from_name.len() + r.to_name.len(),
        Change::Link(r) => r.name.len(),
        Change::Publish(r) => r.md5.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{BlockSource, CommitRequest, Extent, InlineSource};

    #[test]
    fn a_part_is_as_large_as_its_extents() {
        let extent = |source| Extent {
            source: Some(source),
            ..Default::default()
        };
        let inline = Source::Inline(InlineSource {
            data: Bytes::from_static(b"content"),
            ..Default::default()
        });
        let block = Source::Block(BlockSource::default());
        let commit = Change::Commit(CommitRequest {
            extents: [block.clone(), block, inline].map(extent).to_vec(),
            ..Default::default()
        });
        assert_eq!(variable_bytes(&commit), 3 * EXTENT_OVERHEAD + 7);
    }
}
