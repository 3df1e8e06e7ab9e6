//! The page cache of one file, and the calls that use it. Without a writeback cache, no page is ever dirty.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::Result;
use super::cache::Inode;
use super::connection::preempt;
use super::files::File;
use super::messages::{PAGE, READ_AHEAD_PAGES, Request};
use crate::trace;

/// By index.
#[derive(Default)]
pub(super) struct Pages(Mutex<BTreeMap<u64, Arc<Page>>>);

#[derive(Default)]
struct Page {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// `None` unless the page is up to date. A reader of such a content takes no lock.
    content: Mutex<Option<Vec<u8>>>,
}

struct Locked {
    page: Arc<Page>,
    _guard: OwnedMutexGuard<()>,
}

impl Page {
    fn content(&self) -> Option<Vec<u8>> {
        self.content.lock().clone()
    }

    /// Returns whether the page is up to date. It becomes so if `data` is all that the file has in it.
    fn copy_in(&self, at: u64, data: &[u8], is_complete: bool) -> bool {
        let mut content = self.content.lock();
        if is_complete && content.is_none() {
            *content = Some(vec![0; PAGE as usize]);
        }
        if let Some(content) = &mut *content {
            content[at as usize..][..data.len()].copy_from_slice(data);
        }
        content.is_some()
    }
}

impl Pages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn find(&self, index: u64) -> Option<Arc<Page>> {
        self.0.lock().get(&index).cloned()
    }

    fn next_index(&self, from: u64) -> Option<u64> {
        self.0.lock().range(from..).next().map(|(index, _)| *index)
    }

    /// Adds a page, unless it exists.
    fn add(&self, index: u64) -> Option<Locked> {
        let mut pages = self.0.lock();
        if pages.contains_key(&index) {
            return None;
        }
        let page = pages.entry(index).or_default().clone();
        let _guard = page.lock.clone().try_lock_owned().ok()?;
        Some(Locked { page, _guard })
    }

    /// Returns `None` if the page does not exist, or is dropped during the wait.
    async fn lock(&self, index: u64) -> Option<Locked> {
        let page = self.find(index)?;
        if page.lock.try_lock().is_err() {
            trace::event("locked page", index);
        }
        let _guard = page.lock.clone().lock_owned().await;
        Arc::ptr_eq(&self.find(index)?, &page).then_some(Locked { page, _guard })
    }

    async fn lock_or_add(&self, index: u64) -> Locked {
        loop {
            if let Some(locked) = self.add(index) {
                return locked;
            }
            if let Some(locked) = self.lock(index).await {
                return locked;
            }
        }
    }

    /// `invalidate_inode_pages2_range`: goes upwards, and waits for each locked page.
    pub(super) async fn invalidate(&self, bytes: Range<u64>) {
        let mut from = bytes.start / PAGE;
        while let Some(index) = self.next_index(from).filter(|it| it * PAGE < bytes.end) {
            if let Some(_locked) = self.lock(index).await {
                self.0.lock().remove(&index);
            }
            from = index + 1;
        }
    }
}

impl Inode {
    /// `fuse_notify_store`, from offset 0.
    pub(super) async fn store(&self, content: &[u8]) {
        let size = self.extend_to(content.len() as u64);
        for (index, data) in (0..).zip(content.chunks(PAGE as usize)) {
            let is_complete = data.len() as u64 == PAGE || content.len() as u64 == size;
            let locked = self.pages.lock_or_add(index).await;
            locked.page.copy_in(0, data, is_complete);
        }
    }

    /// `fuse_notify_store` of the byte before `end`, whose copy fails.
    pub(super) async fn store_unreadable_byte(&self, end: u64) {
        self.extend_to(end);
        self.pages.lock_or_add((end - 1) / PAGE).await;
    }

    /// Returns the size.
    fn extend_to(&self, end: u64) -> u64 {
        if self.attr().size < end {
            self.modify(|attr| attr.size = end);
        }
        self.attr().size
    }
}

impl File {
    /// `fuse_cache_read_iter` and `filemap_read`. Only a read beyond the cached size checks the attributes.
    pub(super) async fn read_cached(&self, bytes: Range<u64>) -> Result<Bytes> {
        let inode = &self.inode;
        if bytes.end > inode.attr().size && !inode.has_valid_attr() {
            self.thread.request_attr(inode, Some(self.handle)).await?;
        }
        let end = || bytes.end.min(inode.attr().size);
        let (mut found, mut at) = (Vec::new(), bytes.start);
        while at < end() {
            if let Some(content) = self.find_content(at / PAGE).await? {
                let count = end().min(end_of_page(at)).saturating_sub(at);
                found.extend_from_slice(&content[(at % PAGE) as usize..][..count as usize]);
                at += count;
            }
        }
        Ok(found.into())
    }

    /// `filemap_get_pages`: a read-ahead may fail, but not the request for one page that follows it. Returns `None` if an
    /// invalidation has taken the page.
    async fn find_content(&self, index: u64) -> Result<Option<Vec<u8>>> {
        let pages = &self.inode.pages;
        let end = self.inode.attr().size.div_ceil(PAGE);
        let missing = (index..end.min(index + READ_AHEAD_PAGES)).map_while(|it| pages.add(it));
        let missing = Vec::from_iter(missing);
        if !missing.is_empty() {
            _ = self.fill(index, &missing).await;
            drop(missing);
            preempt().await;
        }
        if let Some(content) = pages.find(index).and_then(|page| page.content()) {
            return Ok(Some(content));
        }
        let Some(locked) = pages.lock(index).await else {
            return Ok(None);
        };
        if locked.page.content().is_none() {
            self.fill(index, std::slice::from_ref(&locked)).await?;
        }
        Ok(locked.page.content())
    }

    /// `fuse_readpages_end`: pads a short reply with zeros, and takes it for the end of the file.
    async fn fill(&self, first: u64, pages: &[Locked]) -> Result<()> {
        let (offset, length) = (first * PAGE, pages.len() * PAGE as usize);
        let sent = self.thread.superblock.stamp();
        let request = Request::Read(self.handle, offset, length as u32);
        let mut data = self.call_promptly(request).await?.to_vec();
        if data.len() < length {
            self.inode.lower_size(offset + data.len() as u64, sent);
        }
        data.resize(length, 0);
        for (locked, content) in pages.iter().zip(data.chunks(PAGE as usize)) {
            locked.page.copy_in(0, content, true);
        }
        Ok(())
    }

    /// `fuse_perform_write`: changes the pages before the request. A page that is not up to date ends a request, and stays
    /// locked until its reply.
    pub(super) async fn write_cached(&self, bytes: Range<u64>, value: u8) -> Result<()> {
        let (mut sent, mut at, mut changed) = (bytes.start, bytes.start, Vec::new());
        while at < bytes.end {
            let count = bytes.end.min(end_of_page(at)) - at;
            let locked = self.inode.pages.lock_or_add(at / PAGE).await;
            let data = vec![value; count as usize];
            let is_valid = locked.page.copy_in(at % PAGE, &data, count == PAGE);
            changed.push(locked.page.clone());
            let incomplete = (!is_valid).then_some(locked);
            at += count;
            if incomplete.is_none() && at < bytes.end {
                continue;
            }
            let request = Request::Write(self.handle, sent, (at - sent) as u32, value);
            if let Err(errno) = self.call(request).await {
                for page in changed {
                    *page.content.lock() = None;
                }
                return Err(errno);
            }
            changed.clear();
            sent = at;
        }
        Ok(())
    }
}

fn end_of_page(offset: u64) -> u64 {
    (offset + 1).next_multiple_of(PAGE)
}
