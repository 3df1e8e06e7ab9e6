//! The entries and byte ranges in which snapshots differ, and the space that only one of them needs.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::waiting::Wait;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockSource, Extent, FreedSpace, Inode, InodeRef, ListChangesRequest, ListChangesResponse,
    MeasureSnapshotRequest,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use super::{BucketName, Objects, SnapshotPair, call};
use crate::namespace::Namespace;
use crate::{ClientError, Result};

/// The pause between two requests while the OM purges deleted files.
const PURGE_POLL: Duration = Duration::from_millis(200);
/// The pauses after which a purge counts as stalled: ten minutes.
const PURGE_POLLS: u32 = 3000;

/// Bytes in which a file may differ from another version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedRange {
    /// Offsets in the file.
    pub range: Range<u64>,
    /// Whether the new version has no data there.
    pub is_hole: bool,
}

impl Objects {
    /// Returns a page of the entries that differ between two snapshots, or of all entries if `pair.from` is empty.
    /// `cursor` is the `next` of the previous page, and `limit` may be 0 for the OM's page size.
    pub async fn list_changes(
        &self,
        pair: SnapshotPair<'_>,
        cursor: Bytes,
        limit: u32,
    ) -> Result<ListChangesResponse> {
        let request = ListChangesRequest {
            volume: pair.of.volume.to_owned(),
            bucket: pair.of.bucket.to_owned(),
            from: pair.from.to_owned(),
            to: pair.to.to_owned(),
            cursor,
            limit,
            ..Default::default()
        };
        self.list_changes_with(request).await
    }

    /// Like [`list_changes`](Self::list_changes), with all options of the request.
    pub async fn list_changes_with(
        &self,
        request: ListChangesRequest,
    ) -> Result<ListChangesResponse> {
        call!(self, ListChanges, ListChanges, request)
    }

    /// Returns the sorted ranges that turn `old`, once it has the size of `new`, into `new`. Both files must be in
    /// snapshots. It compares their extents, in which the OM names the present place of moved data. Data that was inline
    /// in `old` has no such place, so it is read and compared, which fails like any read.
    ///
    /// A move between the requests for two maps looks like a change: the client gets block A for `old`, compaction copies
    /// A to B, and the client gets B for `new`. A second comparison then finds B in both. Equal addresses always prove
    /// equal bytes, so a range has changed only if it differs both times.
    pub async fn changed_ranges(
        &self,
        old: Option<&InodeRef>,
        new: &InodeRef,
    ) -> Result<Vec<ChangedRange>> {
        let all = ChangedRange {
            range: 0..u64::MAX,
            is_hole: false,
        };
        match self.compare_maps(old, new, vec![all]).await? {
            (ranges, true) => Ok(self.compare_maps(old, new, ranges).await?.0),
            (ranges, false) => Ok(ranges),
        }
    }

    /// Returns the parts of `candidates` that differ, and whether a move could explain one of them.
    async fn compare_maps(
        &self,
        old: Option<&InodeRef>,
        new: &InodeRef,
        candidates: Vec<ChangedRange>,
    ) -> Result<(Vec<ChangedRange>, bool)> {
        let reader = self.data.reader(Inode {
            r#ref: Some(new.clone()),
            ..Default::default()
        });
        let (mut old, mut new) = (Map::of(old), Map::of(Some(new)));
        let (mut ranges, mut may_have_moved) = (Vec::<ChangedRange>::new(), false);
        for candidate in candidates {
            let Range {
                start: mut at,
                end: limit,
            } = candidate.range;
            while at < limit {
                new.seek(&self.namespace, at).await?;
                if at >= new.size {
                    break;
                }
                old.seek(&self.namespace, at).await?;
                let end = limit
                    .min(new.size)
                    .min(old.boundary(at))
                    .min(new.boundary(at));
                let content = new.content(at..end)?;
                let is_hole = content == Content::Hole;
                let differs = match (old.content(at..end)?, content) {
                    (Content::Inline(data), Content::Block(_)) => {
                        reader.read(at, data.len()).await? != data
                    }
                    (Content::Block(before), Content::Block(after)) => {
                        may_have_moved |= before != after;
                        before != after
                    }
                    (before, after) => before != after,
                };
                if differs {
                    match ranges.last_mut() {
                        Some(last) if last.range.end == at && last.is_hole == is_hole => {
                            last.range.end = end;
                        }
                        _ => ranges.push(ChangedRange {
                            range: at..end,
                            is_hole,
                        }),
                    }
                }
                at = end;
            }
        }
        Ok((ranges, may_have_moved))
    }

    /// Like [`measure_snapshot`](Self::measure_snapshot), but omits the files that await their purge. Returns `None` if
    /// the count needs more than `max_pages` requests, or the caller does not own the bucket.
    pub async fn measure_snapshot_now(
        &self,
        of: BucketName<'_>,
        name: &str,
        max_pages: usize,
    ) -> Result<Option<FreedSpace>> {
        let (sum, is_complete) = self.measure(of, name, true, max_pages).await?;
        Ok(is_complete.then_some(sum))
    }

    /// Returns the space that the deletion of a snapshot would free. Waits for the purge of files that are deleted already.
    pub async fn measure_snapshot(&self, of: BucketName<'_>, name: &str) -> Result<FreedSpace> {
        Ok(self.measure(of, name, false, usize::MAX).await?.0)
    }

    /// Returns the sum of up to `max_pages` pages, and whether they include the last one.
    async fn measure(
        &self,
        of: BucketName<'_>,
        name: &str,
        immediate: bool,
        max_pages: usize,
    ) -> Result<(FreedSpace, bool)> {
        let mut request = MeasureSnapshotRequest {
            volume: of.volume.to_owned(),
            bucket: of.bucket.to_owned(),
            name: name.to_owned(),
            cursor: Bytes::new(),
            immediate,
        };
        let wait = Wait::begin(|| "the OM to measure the snapshot");
        let (mut sum, mut polls) = (FreedSpace::default(), 0);
        for _ in 0..max_pages {
            let page = call!(self, MeasureSnapshot, MeasureSnapshot, request.clone())?;
            let Some(freed) = page.freed else {
                break;
            };
            sum.bytes += freed.bytes;
            sum.blocks += freed.blocks;
            sum.trimmed_bytes += freed.trimmed_bytes;
            sum.replicated_bytes += freed.replicated_bytes;
            if page.next.is_empty() {
                return Ok((sum, true));
            }
            if page.next == request.cursor {
                if polls == PURGE_POLLS {
                    return Err(ClientError::Timeout {
                        what: "the purge of the bucket's deleted files".to_owned(),
                        after_ms: (PURGE_POLL * polls).as_millis() as u64,
                        reason: "try again later, or run `ozone doctor`".to_owned(),
                    });
                }
                wait.because("it purges the deleted files of the bucket first");
                polls += 1;
                tokio::time::sleep(PURGE_POLL).await;
            }
            request.cursor = page.next;
        }
        Ok((sum, false))
    }
}

/// The origin of a range of a file. Equal origins have equal bytes, because blocks are never overwritten.
#[derive(PartialEq)]
enum Content<'a> {
    Hole,
    Block(BlockSource),
    Inline(&'a [u8]),
}

/// One page of a file's extent map.
struct Map<'a> {
    /// The file, while it has further pages.
    unread: Option<&'a InodeRef>,
    extents: VecDeque<Extent>,
    size: u64,
}

fn end_of(extent: &Extent) -> u64 {
    extent.file_offset.saturating_add(extent.length)
}

impl<'a> Map<'a> {
    fn of(file: Option<&'a InodeRef>) -> Self {
        Self {
            unread: file,
            extents: VecDeque::new(),
            size: 0,
        }
    }

    /// Moves to the first extent that ends after `at`.
    async fn seek(&mut self, namespace: &Namespace, at: u64) -> Result<()> {
        while self.extents.front().is_some_and(|it| end_of(it) <= at) {
            self.extents.pop_front();
        }
        if let Some(file) = self.unread.filter(|_| self.extents.is_empty()) {
            let page = namespace.get_extents(file.clone(), at, 0, 0).await?;
            let row = page.inode.and_then(|inode| inode.row);
            self.size = row
                .ok_or_else(|| ClientError::protocol("OM", "missing inode"))?
                .size;
            self.unread = page.more.then_some(file);
            self.extents = page.extents.into();
        }
        Ok(())
    }

    /// Returns the end of the extent or hole at `at`.
    fn boundary(&self, at: u64) -> u64 {
        match self.extents.front() {
            Some(next) if next.file_offset > at => next.file_offset,
            Some(current) => end_of(current),
            None => u64::MAX,
        }
    }

    fn content(&self, range: Range<u64>) -> Result<Content<'_>> {
        let Some(extent) = self
            .extents
            .front()
            .filter(|it| it.file_offset <= range.start)
        else {
            return Ok(Content::Hole);
        };
        let [from, to] = [range.start, range.end].map(|at| at - extent.file_offset);
        let content = match &extent.source {
            Some(Source::Block(block)) => Some(Content::Block(block.advanced(from).origin())),
            Some(Source::Inline(inline)) => inline
                .data
                .get(from as usize..to as usize)
                .map(Content::Inline),
            None => None,
        };
        content.ok_or_else(|| ClientError::protocol("OM", "an extent lacks its data"))
    }
}
