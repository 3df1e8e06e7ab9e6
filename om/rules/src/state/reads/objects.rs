//! ListObjects: the keys of a bucket in S3's byte order.
//!
//! A filesystem-optimized bucket sorts each directory by name, but S3 sorts whole keys. There the directory `a` is
//! `a/`, which follows `a-b/` and `a.b`. The cursor reorders the directories and merges them with the files, starting
//! where the page begins. The cost of a page therefore does not depend on the size of the bucket.
//!
//! A directory is listed as a key with a trailing slash only if it is empty, or would stay without its keys.
//!
//! Symbolic links and special files are listed, so that a copy of the tree fails on them instead of leaving them out.
//!
//! An object-store bucket already stores its keys in listing order.

use ozone_common::escape;
use ozone_model::Redundancy;
use ozone_proto::namespace::{DirRef, InodeRow, ObjectChecksum};
use ozone_proto::om::{ListObjectsRequest, ListObjectsResponse, ListedObject};
use ozone_proto::version::VersionId;

use super::{PAGE_BYTES, key_info};
use crate::error::{Result, refuse};
use crate::state::arrival;
use crate::state::content::etag;
use crate::state::namespace::cursor::{Order, TreeCursor, before};
use crate::state::namespace::{self, bucket_layout, flat, implied, versions};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of entries in one reply.
const MAX_PAGE: usize = 1000;
/// Keys per scan if the request has a delimiter.
const DELIMITER_SCAN: usize = 128;
/// Approximate size of an entry in bytes, excluding its key.
const ENTRY_OVERHEAD: usize = 256;

/// Returns one page.
pub fn list(request: &ListObjectsRequest, rows: &impl Rows) -> Result<ListObjectsResponse> {
    let bucket = namespace::bucket(rows, &request.volume_name, &request.bucket_name)?;
    let limit = match request.limit() as usize {
        0 => MAX_PAGE,
        limit => limit.min(MAX_PAGE),
    };
    let root = DirRef {
        snapshot: rows.snapshot(),
        ..namespace::bucket_root(&bucket)
    };
    let (prefix, after) = (request.prefix().as_bytes(), request.after());
    let mut walk = PageBuilder {
        rows,
        root,
        prefix,
        delimiter: request.delimiter().as_bytes(),
        from: successor(after).max(prefix.to_vec()),
        limit,

        page: ListObjectsResponse::default(),
        count: 0,
        bytes: 0,
        arrivals: Vec::new(),
    };
    if walk.common_prefix(after).as_deref() == Some(after) {
        // The previous page ended with this common prefix, so skip all its keys.
        walk.from = prefix_end(after);
    }
    if request.versions() && bucket.versioning.is_some() {
        walk.versions(&root, request)?;
    } else {
        bucket_layout::of(&root).list_objects(&root, &mut walk)?;
    }

    Ok(walk.page)
}

/// The least key greater than `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    match key.is_empty() {
        true => Vec::new(),
        false => [key, &[0]].concat(),
    }
}

/// The least key greater than everything that begins with `prefix`; empty when there is none.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    end
}

/// Builds one page of ListObjects.
pub struct PageBuilder<'a> {
    rows: &'a dyn Rows,
    root: DirRef,
    prefix: &'a [u8],
    delimiter: &'a [u8],
    /// The smallest key that may still be listed.
    from: Vec<u8>,
    limit: usize,

    page: ListObjectsResponse,
    count: usize,
    /// Approximate encoded size of the page.
    bytes: usize,
    /// For each directory that the walk has entered, the latest date among it and its ancestors.
    arrivals: Vec<u64>,
}

/// Whether the walk continues.
#[derive(PartialEq)]
enum Flow {
    Continue,
    /// The page is full, or no later key can match.
    Stop,
}

impl PageBuilder<'_> {
    /// Lists an object-store bucket.
    pub fn keys(&mut self, root: &DirRef) -> Result<()> {
        let bucket = flat::bucket_key(self.rows, root)?;
        // With a delimiter, most scanned keys may share a common prefix that is already listed.
        let size = match self.delimiter.is_empty() {
            true => self.limit + 1,
            false => DELIMITER_SCAN.min(self.limit + 1),
        };
        loop {
            let begin = before(&self.from).map(|name| bucket.object(&name));
            let keys = bucket.objects(self.prefix).after(&begin);
            let page = tables::KEY.scan_encoded(self.rows, &keys, size)?;
            for (key, value) in &page {
                let name = key.name();
                if name < self.from.as_slice() {
                    continue;
                }
                let row = tables::KEY.decode(value)?;
                if self.offer(name, &row)? == Flow::Stop {
                    return Ok(());
                }
                self.from = self.from.clone().max(successor(name));
            }
            if page.len() < size {
                return Ok(());
            }
        }
    }

    /// Lists the versions and delete markers of an object-store bucket.
    fn versions(&mut self, root: &DirRef, request: &ListObjectsRequest) -> Result<()> {
        if self.prefix.contains(&0) {
            return Ok(());
        }
        let (after, mut before_ms) = (request.after(), u64::MAX);
        if let Some(id) = &request.after_version
            && self.from == successor(after)
        {
            self.from = after.to_vec();
            let id = id
                .parse::<VersionId>()
                .map_err(|error| refuse::invalid(error.to_string()))?;
            before_ms = match (versions::find(&self.rows, root, after, id)?, id) {
                (Some(found), _) => found.row.version_time_ms(),
                (None, VersionId::Unique { time_ms, .. }) => time_ms,
                (None, _) => u64::MAX,
            };
        }
        let mut entries = versions::Entries::new(self.rows, root, self.prefix)?;
        entries.seek(&self.from, before_ms);
        while let Some(versions::Entry {
            key,
            row,
            is_latest,
        }) = entries.take()?
        {
            let next = self.page.objects.len();
            if self.offer(&key, &row)? == Flow::Stop {
                break;
            }
            let Some(listed) = self.page.objects.get_mut(next) else {
                self.page.last_version = None;
                entries.seek(&self.from.clone().max(successor(&key)), u64::MAX);
                continue;
            };
            let (time_ms, object_id) = (row.version_time_ms(), row.object_id);
            // Clients order the versions of a key by this time.
            if row.object_version.is_some() || row.kept_date_ms == 0 {
                listed.modification_time = Some(time_ms);
            }
            listed.version_id = Some(row.version_id().to_string());
            listed.is_latest = Some(is_latest);
            listed.is_delete_marker = Some(row.is_delete_marker());
            // Unlike `null`, this id keeps its position when the entry is deleted or replaced.
            self.page.last_version = Some(VersionId::Unique { time_ms, object_id }.to_string());
        }
        Ok(())
    }

    /// Lists a filesystem bucket.
    pub fn tree(&mut self, root: &DirRef) -> Result<()> {
        let mut cursor = TreeCursor::new(self.rows, *root, Order::Key, &self.from, self.limit + 1)
            .within(self.prefix);
        let mut if_empty = None;
        loop {
            let flow = match (cursor.next_entry()?, if_empty.take()) {
                (Some((_, row)), _) => self.entry(&mut cursor, row, &mut if_empty)?,
                // A scan that starts inside the directory cannot prove that it is empty, but `offer` skips keys before the start.
                (None, Some(row)) => self.offer(cursor.key(), &row)?,
                (None, None) if cursor.ascend() => {
                    self.arrivals.pop();
                    Flow::Continue
                }
                (None, None) => Flow::Stop,
            };
            if flow == Flow::Stop {
                return Ok(());
            }
        }
    }

    /// Lists, skips or enters the cursor's entry. `if_empty` receives a directory that must be listed should it prove empty.
    fn entry(
        &mut self,
        cursor: &mut TreeCursor<'_>,
        row: InodeRow,
        if_empty: &mut Option<InodeRow>,
    ) -> Result<Flow> {
        let path = cursor.key();
        let directory = path.ends_with(b"/");
        let end = prefix_end(path);
        if directory && !end.is_empty() && (end == self.from || self.has_passed(&end)) {
            return Ok(Flow::Continue);
        }
        let inside = path.starts_with(self.prefix);
        let leads_inside = directory && self.prefix.starts_with(path);
        if !inside && !leads_inside {
            // Keys are sorted, so once the walk has passed the prefix, no further key matches.
            return Ok(match path > self.prefix {
                true => Flow::Stop,
                false => Flow::Continue,
            });
        }
        if !directory {
            return self.offer(path, &row);
        }
        if inside && let Some(group) = self.common_prefix(path) {
            return self.offer_prefix(group);
        }
        let explicit = !implied::is_transient(&row) && inside;
        if explicit && self.offer(path, &row)? == Flow::Stop {
            return Ok(Flow::Stop);
        }
        cursor.descend(row.id(), &self.from);
        self.arrivals
            .push(self.ancestors_ms().max(arrival::date(&row)));
        *if_empty = (inside && !explicit).then_some(row);
        Ok(Flow::Continue)
    }

    /// Whether `key` precedes the page. The walk may yield the names of a huge directory in the order of their bytes instead of
    /// their escapes, and none of them may be skipped.
    fn has_passed(&self, key: &[u8]) -> bool {
        key < self.from.as_slice()
            && (self.root.is_object_store()
                || escape::from_text(key) < escape::from_text(&self.from))
    }

    fn ancestors_ms(&self) -> u64 {
        self.arrivals.last().copied().unwrap_or(0)
    }

    /// Returns the common prefix under which the delimiter groups the key.
    fn common_prefix(&self, key: &[u8]) -> Option<Vec<u8>> {
        let rest = key.strip_prefix(self.prefix)?;
        if self.delimiter.is_empty() {
            return None;
        }
        let length = self.delimiter.len();
        let at = rest.windows(length).position(|w| w == self.delimiter)?;
        Some(key[..self.prefix.len() + at + length].to_vec())
    }

    fn offer(&mut self, key: &[u8], row: &InodeRow) -> Result<Flow> {
        let on = Ok(Flow::Continue);
        if self.has_passed(key) {
            return on;
        }
        if let Some(group) = self.common_prefix(key) {
            return self.offer_prefix(group);
        }

        let text = String::from_utf8_lossy(key);
        if !self.reserve(&text) {
            return Ok(Flow::Stop);
        }
        self.page.objects.push(ListedObject {
            key: Some(text.into_owned()),
            size: Some(key_info::listed_size(row)),
            modification_time: Some(arrival::of_key(row, self.ancestors_ms())),
            etag: (!namespace::is_dir(row)).then(|| etag::of(row)),
            checksum: etag::checksum(row).map(|it| ObjectChecksum {
                algorithm: it.algorithm,
                composite: it.composite,
                ..Default::default()
            }),
            owner: Some(row.owner.clone()),
            erasure_coded: Redundancy::of_row(row.replication).scheme().map(|_| true),
            ..Default::default()
        });
        on
    }

    fn offer_prefix(&mut self, group: Vec<u8>) -> Result<Flow> {
        // A delimiter can be a part of an escape, and `has_passed` then misses the further keys of a listed prefix.
        if !self.from.is_empty() && prefix_end(&group) == self.from {
            return Ok(Flow::Continue);
        }
        let text = String::from_utf8_lossy(&group).into_owned();
        if !self.reserve(&text) {
            return Ok(Flow::Stop);
        }
        self.page.common_prefixes.push(text);
        self.from = prefix_end(&group);
        Ok(match self.from.is_empty() {
            true => Flow::Stop,
            false => Flow::Continue,
        })
    }

    /// Reserves space for one more entry, and makes it the continuation marker. Returns false if the page is full.
    fn reserve(&mut self, entry: &str) -> bool {
        self.bytes += entry.len() + ENTRY_OVERHEAD;
        if self.count == self.limit || (self.count > 0 && self.bytes > PAGE_BYTES) {
            self.page.more = Some(true);
            return false;
        }
        self.count += 1;
        self.page.last = Some(entry.to_owned().into());
        true
    }
}
