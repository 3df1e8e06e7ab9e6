//! read: overlays the write buffer on the committed data.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use nix::errno::Errno;
use ozone_client::data::Data;
use ozone_client::data::Run;
use ozone_client::model::grants::NO_BYTES;
use ozone_macros::boxed_async;

use crate::cache::handles::FileHandle;
use crate::cache::inode::change_guard::ChangeGuard;
use crate::cache::inode::file_data::Reader;
use crate::cache::inode::table::InodeTable;
use crate::cache::inode::{Inode, Version};
use crate::cache::write_buffer::dirty_map::Piece;
use crate::data::neighbours::{Neighbours, Reading, Wanted, is_small};
use crate::errno::{FsError, Result};
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::write_back_queue::WriteBackQueue;

/// Bounds the retries when a file changes during a read.
const MAX_ATTEMPTS: usize = 16;

/// The first read of the committed data of a live file.
struct LiveReading<'a>(&'a DataReader, &'a Inode);

impl Reading for LiveReading<'_> {
    type Sibling = u64;

    fn place(&self) -> (u64, u64, Bytes) {
        (
            self.1.id,
            self.1.parent().parent_id,
            self.1.reference().name,
        )
    }

    fn following(&self, name: &[u8], limit: usize) -> Vec<u64> {
        let dir = self.0.inodes.peek(self.1.parent().parent_id);
        dir.map(|dir| dir.names().lock().following(name, limit))
            .unwrap_or_default()
    }

    fn id(&self, sibling: &u64) -> u64 {
        *sibling
    }

    fn wanted(&self, sibling: &u64) -> Option<Wanted> {
        let inode = self.0.inodes.peek(*sibling)?;
        // The kernel probably has the pages of a file that was opened before.
        let is_wanted = inode.cached().is_none() && inode.with_row(is_small);
        is_wanted.then(|| LiveReading(self.0, &inode).own())?
    }

    fn own(&self) -> Option<Wanted> {
        // Only then is the cached row the OM's.
        let is_settled = self.1.is_leased() && !self.1.has_queued_changes();
        is_settled.then(|| self.1.to_wire())
    }

    fn version(&self) -> Version {
        self.1.version()
    }

    fn data(&self) -> Data {
        self.0.sessions.data_of(self.1)
    }
}

/// Reads the current content of files.
pub(crate) struct DataReader {
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    requests: Arc<Requests>,
    neighbours: Arc<Neighbours>,
}

#[boxed_async]
impl DataReader {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        requests: &Arc<Requests>,
        neighbours: &Arc<Neighbours>,
    ) -> Arc<Self> {
        Arc::new(Self {
            inodes: inodes.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            requests: requests.clone(),
            neighbours: neighbours.clone(),
        })
    }

    /// Reads up to `len` bytes; fewer only at the end of the file. With `fills_pages`, the kernel has locked their pages.
    pub(crate) async fn read(
        &self,
        file: &FileHandle,
        offset: u64,
        len: usize,
        fills_pages: bool,
    ) -> Result<Bytes> {
        let inode = &file.inode;
        let bytes = offset..offset.saturating_add(len as u64);
        for _ in 0..MAX_ATTEMPTS {
            if !inode.is_leased() {
                // The recalled writer's commit waits until this mount has answered a notice about these pages.
                let _locked = fills_pages.then(|| ChangeGuard::new(inode));
                self.refresh(inode, bytes.clone()).await?;
                file.check_not_evicted()?;
            }
            if file.keeps_reads {
                self.reader(inode).keep_reads();
            }
            let index = fills_pages.then(|| inode.foreign_index());
            if let Some(data) = self.read_once(inode, offset, len).await? {
                if fills_pages {
                    inode.set_bases(bytes, &data, index);
                }
                return Ok(data);
            }
        }
        Err(Errno::EIO.into())
    }

    /// Fetches a row that is exact for `bytes`.
    pub(super) async fn refresh(&self, inode: &Inode, bytes: Range<u64>) -> Result<()> {
        self.requests.refresh_bytes(inode, bytes).await
    }

    /// Returns `None` if a concurrent change made the committed data shorter than expected.
    pub(super) async fn read_once(
        &self,
        inode: &Inode,
        offset: u64,
        len: usize,
    ) -> Result<Option<Bytes>> {
        if inode.has_queued_truncation() && inode.with_row(|row| offset < row.size) {
            self.queue.drain().await?;
        }
        // Reads the buffer first, so that a concurrent commit is seen twice rather than missed.
        let (pieces, buffer_end) = match inode.data_if_any() {
            Some(data) => {
                let buffer = data.buffer.lock();
                (
                    buffer.overlay(offset, offset.saturating_add(len as u64)),
                    buffer.end(),
                )
            }
            None => (Vec::new(), 0),
        };
        let (committed, version) = inode.with_row(|row| (row.size, row.data_version));
        let size = committed.max(buffer_end);
        let len = len.min(distance(offset, size));
        if len == 0 {
            return Ok(Some(Bytes::new()));
        }
        if let Some(data) = covering(&pieces, offset, len) {
            return Ok(Some(data));
        }
        let wanted = len.min(distance(offset, committed));
        let base = if wanted == 0 {
            Bytes::new()
        } else {
            self.read_committed(inode, offset, wanted).await?
        };
        if base.len() < wanted {
            self.requests.refresh_bytes(inode, NO_BYTES).await?;
            let same = inode.with_row(|row| row.data_version == version);
            return if same {
                Err(Errno::EIO.into())
            } else {
                Ok(None)
            };
        }
        if pieces.is_empty() && base.len() == len {
            return Ok(Some(base));
        }
        Ok(Some(merge(&base, &pieces, offset, len)))
    }

    async fn read_committed(&self, inode: &Inode, offset: u64, len: usize) -> Result<Bytes> {
        let is_first = offset == 0 && inode.data().reader.lock().is_none();
        if is_first
            && inode.with_row(is_small)
            && let Some(fetched) = self.neighbours.take(&LiveReading(self, inode)).await
        {
            let (reader, version) = (Arc::new(fetched.reader), fetched.version);
            inode
                .data()
                .reader
                .lock()
                .get_or_insert(Reader { reader, version });
            if let Some(content) = fetched.content {
                return Ok(content.slice(..len.min(content.len())));
            }
        }
        let read = self.reader(inode).read(offset, len).await;
        match read.map_err(FsError::from) {
            // The OM finds an object that has never moved only by its key. After a queued `mv a b`, the reader asks for
            // `b` while the OM still has `a`. The rename may have been answered since, so the queue can be empty.
            Err(error) if error.is(Errno::ESTALE) => {
                self.queue.drain_inode(inode).await?;
                Ok(self.reader(inode).read(offset, len).await?)
            }
            read => read,
        }
    }

    /// Returns the run of committed data or of a hole that begins at `offset`, or `None` at the end of the file.
    pub(crate) async fn run_at(&self, inode: &Inode, offset: u64) -> Result<Option<Run>> {
        let run = |_| async move { self.reader(inode).run_at(offset).await };
        self.requests.call_with_location(inode, run).await
    }

    /// Returns the file's reader, updated to the cached row.
    pub(crate) fn reader(&self, inode: &Inode) -> Arc<ozone_client::FileReader> {
        let mut slot = inode.data().reader.lock();
        if let Some(cached) = slot.as_ref().filter(|it| it.version == inode.version()) {
            return cached.reader.clone();
        }
        let (found, version) = inode.to_wire();
        match &mut *slot {
            Some(cached) => {
                cached.reader.set_inode(found);
                cached.version = version;
                cached.reader.clone()
            }
            None => {
                let reader = Arc::new(self.sessions.data_of(inode).reader(found));
                *slot = Some(Reader {
                    reader: reader.clone(),
                    version,
                });
                reader
            }
        }
    }
}

fn distance(from: u64, to: u64) -> usize {
    usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX)
}

/// Returns the range without copying if the last piece covers it.
fn covering(pieces: &[Piece], offset: u64, len: usize) -> Option<Bytes> {
    let (start, data) = pieces.last()?;
    (*start == offset && data.len() >= len).then(|| data.slice(..len))
}

/// Pads `base`, which starts at `offset`, with zeros to `len` bytes and overlays `pieces`.
fn merge(base: &Bytes, pieces: &[Piece], offset: u64, len: usize) -> Bytes {
    let mut out = BytesMut::zeroed(len);
    out[..base.len()].copy_from_slice(base);
    for (start, data) in pieces {
        let at = distance(offset, *start);
        let count = data.len().min(len.saturating_sub(at));
        if count > 0 {
            out[at..at + count].copy_from_slice(&data[..count]);
        }
    }
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(offset: u64, text: &'static str) -> Piece {
        (offset, Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn later_pieces_win_over_earlier_ones_and_the_base() {
        let base = Bytes::from_static(b"abcdef");
        let merged = merge(&base, &[piece(11, "XX"), piece(12, "Y")], 10, 8);
        assert_eq!(merged, &b"aXYdef\0\0"[..]);
    }

    #[test]
    fn pieces_are_clipped_to_the_requested_range() {
        let merged = merge(&Bytes::new(), &[piece(3, "abcdef"), piece(20, "x")], 3, 4);
        assert_eq!(merged, &b"abcd"[..]);
    }

    #[test]
    fn a_covering_piece_is_not_copied() {
        let pieces = [piece(5, "hello")];
        assert_eq!(
            covering(&pieces, 5, 5).unwrap().as_ptr(),
            pieces[0].1.as_ptr()
        );
        assert!(covering(&pieces, 4, 5).is_none());
        assert!(covering(&pieces, 5, 6).is_none());
        assert!(covering(&[], 5, 1).is_none());
    }
}
