//! This mount's unpublished changes of a file in an object store (docs/design/metadata.md).

use std::ops::Range;
use std::sync::atomic::Ordering;

use md5::{Digest, Md5};
use tokio::time::Instant;

use super::Inode;

/// The changes since the last publication.
pub(crate) struct Draft {
    /// The file's count of write-back errors when the changes began. After a further one, they are never published.
    pub(crate) failures: u64,
    /// Whether this mount has created the file with them.
    pub(crate) is_new: bool,
    /// Whether they have ended with a session, as have the handles that made them.
    pub(crate) is_evicted: bool,
    /// When the changes began, and the bytes between their first and their last write.
    pub(crate) began: Instant,
    pub(crate) written: Option<Range<u64>>,
    /// The digest and the length of the content, while it is written from start to end.
    digest: Option<(Md5, u64)>,
}

/// A change of the content.
#[derive(Clone, Copy)]
pub(crate) enum Edit<'a> {
    Created,
    Emptied,
    /// These bytes at this offset.
    Written(u64, &'a [u8]),
    /// The same, from the pages of a mapping.
    Mapped(u64, &'a [u8]),
    Other,
}

impl Inode {
    /// Returns the effect of a failed write-back or publication, for the log.
    pub(crate) fn describe_loss(&self) -> &'static str {
        match self.is_in_object_store() && !self.is_unlinked() {
            true => {
                "unsent writes are dropped, and committed ones stay as a draft: see `ozone sh draft list`, then `ozone sh draft recover`"
            }
            false => "unsent data is lost",
        }
    }

    /// Whether the OM still has the draft of changes that this mount has given up after a loss, and will set it aside.
    /// One that has only grown is a valid file, which the next writer continues.
    pub(crate) fn has_damaged_draft(&self) -> bool {
        self.data_if_any()
            .is_some_and(|data| data.was_given_up.load(Ordering::Acquire))
            && self.with_row(|row| !row.draft_key.is_empty() && !row.has_only_grown)
    }
}

impl Draft {
    /// Returns `draft` after the edit of a file that has had so many `failures`. One that `is_damaged` must be emptied first.
    pub(crate) fn after(
        draft: Option<Box<Self>>,
        edit: Edit<'_>,
        failures: u64,
        is_damaged: bool,
    ) -> Box<Self> {
        let is_new = matches!(edit, Edit::Created);
        let mut draft = draft.unwrap_or_else(|| {
            Box::new(Self {
                failures: failures.saturating_sub(is_damaged.into()),
                is_new,
                is_evicted: false,
                digest: None,
                began: Instant::now(),
                written: None,
            })
        });
        if let Edit::Written(offset, data) | Edit::Mapped(offset, data) = edit {
            let written = draft.written.get_or_insert(offset..offset);
            *written = written.start.min(offset)..written.end.max(offset + data.len() as u64);
        }
        match (edit, &mut draft.digest) {
            (Edit::Created | Edit::Emptied, _) => {
                draft.is_evicted = false;
                (draft.failures, draft.digest) = (failures, Some(Default::default()))
            }
            (Edit::Written(offset, data), Some((digest, length))) if offset == *length => {
                digest.update(data);
                *length += data.len() as u64;
            }
            _ => draft.digest = None,
        }
        draft
    }

    /// Returns the MD5 in hex, and the number of bytes that it covers.
    pub(crate) fn md5(&self) -> Option<(String, u64)> {
        let (digest, length) = self.digest.clone()?;
        Some((
            format!("{:032x}", u128::from_be_bytes(digest.finalize().into())),
            length,
        ))
    }
}
