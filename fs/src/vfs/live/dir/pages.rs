//! The pages of a listing of the live tree: from the name cache if the directory is complete, or else from the OM.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::Namespace;
use ozone_client::timesheet::Waiting;
use ozone_macros::boxed_async;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::cache::listing::cursor::Fetched;
use crate::cache::listing::{DirHandle, NextPage, PAGE, entries_to_list};
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::live::dir::Directories;
use crate::wire::{self, ReadDirResponse};

#[boxed_async]
impl Directories {
    /// Called when the OM has found a file in `dir`. After several, caches a page of the directory in the background.
    pub(crate) fn list_ahead(self: &Arc<Self>, caller: &Caller, dir: &Arc<Inode>) {
        let Some((misses, after)) = dir.names().lock().count_miss() else {
            return;
        };
        let has_room = |_: &u32| dir.names().lock().len() <= self.cached_inodes / 2;
        let Some(limit) = entries_to_list(misses).filter(has_room) else {
            return;
        };
        let (this, caller, dir) = (self.clone(), *caller, dir.clone());
        self.runtime.spawn(async move {
            let namespace = this.callers.namespace(&caller).await;
            let issued = this.inodes.request_epoch();
            // The OM's reply would not show queued changes.
            if !dir.has_queued_changes()
                && let Ok(page) = namespace.read_page(dir.children(), &after, limit).await
                && page.leased
                && this.leases.is_valid(issued.generation)
                && let Err(error) = this.cache_page(&dir, &after, &page, issued)
            {
                tracing::debug!(dir = dir.id, %error, "cannot cache a listing");
            }
        });
    }

    /// Returns the entries of the directory that follow the name `after`.
    pub(super) async fn page(
        &self,
        caller: &Caller,
        handle: &DirHandle,
        after: Bytes,
    ) -> Result<Fetched> {
        let (dir, issued) = (&handle.inode, self.inodes.request_epoch());
        if let Some((entries, more)) = self.cached_page(dir, &after) {
            return Ok((entries, more, issued));
        }
        let next = handle.next_page.lock().take();
        let prefetched = match next.filter(|next| next.after == after) {
            Some(next) => {
                let _waiting = (!next.reply.is_finished()).then(Waiting::for_om);
                next.reply.await.ok().flatten().zip(Some(next.issued))
            }
            None => None,
        };
        let (page, issued) = match prefetched {
            Some(prefetched) => prefetched,
            None => (self.request_page(caller, dir, &after).await?, issued),
        };
        *handle.next_page.lock() = self.prefetch_page(caller, dir, &page).await;
        // Listings of volumes and buckets are not cached.
        if page.leased && dir.children().bucket_id != 0 && self.leases.is_valid(issued.generation) {
            self.cache_page(dir, &after, &page, issued)?;
        }
        self.inodes.note_uncached(&page.entries);
        Ok((page.entries, page.more, issued))
    }

    async fn request_page(
        &self,
        caller: &Caller,
        dir: &Inode,
        after: &Bytes,
    ) -> Result<ReadDirResponse> {
        self.queue.drain_inode(dir).await?;
        let location = dir.children();
        let call = |ns: Namespace| {
            let after = after.clone();
            async move { ns.read_page(location, &after, PAGE).await }
        };
        match self.callers.call_as(caller, call).await {
            // The listing of a replaced directory ends like that of a removed one.
            Err(error) if location.is_object_store() && error.is(Errno::ESTALE) => {
                Err(Errno::ENOENT.into())
            }
            outcome => outcome,
        }
    }

    /// Requests the page after `page`. The listing repeats a request that fails.
    async fn prefetch_page(
        &self,
        caller: &Caller,
        dir: &Inode,
        page: &ReadDirResponse,
    ) -> Option<NextPage> {
        let last = page.entries.last().filter(|_| page.more)?;
        let after = last.r#ref.as_ref()?.name.clone();
        let namespace = self.callers.namespace(caller).await;
        let (location, name, issued) = (dir.children(), after.clone(), self.inodes.request_epoch());
        let read = async move { namespace.read_page(location, &name, PAGE).await.ok() };
        // The OM's reply would not show queued changes.
        (!dir.has_queued_changes()).then(|| NextPage {
            after,
            issued,
            reply: AbortOnDropHandle::new(self.runtime.spawn(read)),
        })
    }

    /// Returns `None` unless leases cover the directory, all its names, and the inodes of the page.
    fn cached_page(&self, dir: &Inode, after: &[u8]) -> Option<(Vec<wire::Inode>, bool)> {
        if !dir.is_leased() {
            return None;
        }
        let (names, more) = dir
            .names()
            .lock()
            .list(after, PAGE as usize, &self.leases)?;
        let location = dir.children();
        let entry = |(name, object_id)| {
            let inode = self.inodes.peek(object_id).filter(|i| i.is_leased())?;
            Some(wire::Inode {
                r#ref: Some(wire::InodeRef {
                    dir: Some(location),
                    name,
                    object_id,
                }),
                row: Some(inode.with_row(Clone::clone)),
                ..Default::default()
            })
        };
        Some((names.into_iter().map(entry).collect::<Option<_>>()?, more))
    }

    fn cache_page(
        &self,
        dir: &Inode,
        after: &[u8],
        page: &ReadDirResponse,
        issued: RequestEpoch,
    ) -> Result<()> {
        // The rest of a directory that would displace most other inodes is only streamed.
        if dir.names().lock().len().max(page.entries.len()) > self.cached_inodes / 2 {
            return Ok(());
        }
        let locations = page.entries.iter().filter_map(|e| e.r#ref.as_ref());
        let names = locations.map(|location| (&location.name[..], location.object_id));
        if !dir
            .names()
            .lock()
            .insert_page(after, names, page.more, issued)
        {
            return Ok(());
        }
        let mut entries = page.entries.iter();
        entries.try_for_each(|entry| self.inodes.insert_unreferenced(entry.clone(), issued))
    }
}
