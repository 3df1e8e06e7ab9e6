//! The write-back of mapped pages that may lack other writes: it merges their stores into the file, or fails (docs/design/caching.md).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::page_bases::{Merged, PAGE};
use crate::cache::write_buffer::dirty_map::Piece;
use crate::cache::write_buffer::request::Write;
use crate::data::commit::MAX_COMMIT_EXTENTS;
use crate::data::write::DataWriter;
use crate::errno::Result;
use crate::host::caller::Caller;

/// After so many lost races, only the changed bytes are written. That always succeeds, but can leave many small extents.
const WHOLE_ATTEMPTS: u32 = 3;
/// Bounds the retries when a file shrinks or moves during each attempt.
const MAX_ATTEMPTS: u32 = 32;

/// One request of the kernel.
pub(super) struct WriteBack<'a> {
    pub(super) caller: &'a Caller,
    pub(super) file: &'a FileHandle,
    pub(super) write: Write,
    pub(super) pages: &'a Bytes,
    pub(super) has_witness: bool,
}

/// The outcome of a write that is buffered or committed.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    pub(super) offset: u64,
    /// The buffers are over their limit.
    pub(super) memory: bool,
    /// See [`Merged::has_conflict`].
    pub(super) has_conflict: bool,
}

impl Stored {
    pub(super) fn at(offset: u64) -> Self {
        Self {
            offset,
            memory: false,
            has_conflict: false,
        }
    }
}

#[boxed_async]
impl DataWriter {
    /// Buffers or commits the stores in the pages. The caller holds `FileData::unadmitted`.
    pub(super) async fn write_back(self: &Arc<Self>, request: &WriteBack<'_>) -> Result<Stored> {
        for attempt in 0..MAX_ATTEMPTS {
            match self.try_write_back(request, attempt).await {
                Err(error) if error.is(Errno::EAGAIN) => {}
                outcome => return outcome,
            }
        }
        Err(Errno::EIO.into())
    }

    /// Fails with EAGAIN, and without an effect, if another client has written meanwhile.
    async fn try_write_back(
        self: &Arc<Self>,
        request: &WriteBack<'_>,
        attempt: u32,
    ) -> Result<Stored> {
        let WriteBack {
            caller,
            file,
            write,
            pages,
            has_witness,
        } = *request;
        let inode = &file.inode;
        let tenure = self
            .timeouts
            .run_bounded(self.settle_row(file, write))
            .await?;
        let _merge = inode.begin_merge();
        self.dirty.drain_admitted();
        let index = inode.foreign_index();
        let is_outdated = inode.are_pages_outdated(write, index);
        let (mut content, mut outcome) = (pages.clone(), Stored::at(write.offset));
        let (bypasses, gaps) = (inode.bypasses(), inode.gaps());
        if is_outdated || !bypasses.is_empty() || !gaps.is_empty() {
            let own_writes = (!is_outdated).then_some(&bypasses[..]);
            let length = write.length.next_multiple_of(PAGE);
            let read = self.reader.read_once(inode, write.offset, length);
            let stored = self
                .timeouts
                .run_bounded(read)
                .await?
                .ok_or(Errno::EAGAIN)?;
            let pages = fill_gaps(write.offset, pages, &stored, &gaps);
            let Merged {
                bytes,
                has_conflict,
            } = inode.merge(write.offset, &pages, &stored, own_writes);
            (content, outcome.has_conflict) = (bytes.into(), has_conflict);
            if stored.starts_with(&content) {
                return Ok(outcome);
            }
            if is_outdated && attempt >= WHOLE_ATTEMPTS {
                let write = Write {
                    length: content.len(),
                    ..write
                };
                for pieces in changes(write.offset, &content, &stored).chunks(MAX_COMMIT_EXTENTS) {
                    self.write_through
                        .write(caller, file, write, pieces, None)
                        .await?;
                }
                return Ok(outcome);
            }
        }
        let write = Write {
            length: content.len(),
            ..write
        };
        self.check_writable(file, write)?;
        let is_undisturbed = || tenure == Some(tenure_of(inode)) || inode.foreign_index() == index;
        if let Some(_admission) = self
            .delegations
            .admit_if(inode, write, false, is_undisturbed)
        {
            outcome.memory = self.buffer(file, write, &content, has_witness).memory;
            return Ok(outcome);
        }
        let pieces = [(write.offset, content)];
        self.write_through
            .write(caller, file, write, &pieces, Some(index))
            .await?;
        Ok(outcome)
    }

    /// Makes the cached row exact for the bytes of `write`. Returns the tenure of their delegation, if the mount gets one.
    async fn settle_row(&self, file: &FileHandle, write: Write) -> Result<Option<(u64, u64)>> {
        let inode = &file.inode;
        for attempts in 0.. {
            self.check_writable(file, write)?;
            let tenure = tenure_of(inode);
            if self.delegations.may_buffer(inode, &write.bytes()) {
                return Ok(Some(tenure));
            }
            if !self.ranges.acquire(inode, write, attempts).await? {
                break;
            }
        }
        self.reader.refresh(inode, write.bytes()).await?;
        Ok(None)
    }
}

fn tenure_of(inode: &Inode) -> (u64, u64) {
    inode.data().delegation.lock().tenure()
}

/// Returns `pages` with the `stored` bytes in the place of their zeros within `gaps`. Both begin at `offset`.
fn fill_gaps(offset: u64, pages: &[u8], stored: &[u8], gaps: &[Range<u64>]) -> Vec<u8> {
    let mut pages = pages.to_vec();
    for ((at, ours), theirs) in (offset..).zip(&mut pages).zip(stored) {
        if *ours == 0 && gaps.iter().any(|it| it.contains(&at)) {
            *ours = *theirs;
        }
    }
    pages
}

/// Returns the runs of `new` that differ from `old`. Both begin at `offset`.
fn changes(offset: u64, new: &Bytes, old: &[u8]) -> Vec<Piece> {
    let (mut pieces, mut end) = (Vec::new(), 0);
    while let Some(start) = (end..new.len()).find(|at| new[*at] != old[*at]) {
        end = (start..new.len())
            .find(|at| new[*at] == old[*at])
            .unwrap_or(new.len());
        pieces.push((offset + start as u64, new.slice(start..end)));
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_zeros_in_a_gap_are_no_stores() {
        let found = fill_gaps(10, b"\0\0A\0\0", b"wwww", &[11..13, 14..20]);
        assert_eq!(found, b"\0wA\0\0");
    }

    #[test]
    fn the_last_attempt_writes_no_unchanged_byte() {
        let found = changes(10, &Bytes::from("A..BC.D"), b"........");
        assert_eq!(
            found,
            [(10, "A".into()), (13, "BC".into()), (16, "D".into())]
        );
    }
}
