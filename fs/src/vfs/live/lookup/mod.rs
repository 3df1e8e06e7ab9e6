//! lookup, getattr and readlink.

mod export;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::namespace::LookupResult;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::{Entries, LookupReply};
use crate::kernel::fences::Fences;
use crate::kernel::invalidator::Invalidator;
use crate::session::callers::Callers;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::settings::Settings;
use crate::wire::{InodeKind, ReadDirResponse};
use crate::write_back_queue::WriteBackQueue;

/// The names of a returned directory are compared with so many entries. In a larger one, paths wait for their expiry.
const LISTED: u32 = 1000;

/// Resolves names and inode numbers.
pub(crate) struct Lookups {
    ttl: Duration,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    invalidator: Arc<Invalidator>,
    fences: Arc<Fences>,
    entries: Arc<Entries>,
    requests: Arc<Requests>,
}

#[boxed_async]
impl Lookups {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        invalidator: &Arc<Invalidator>,
        fences: &Arc<Fences>,
        entries: &Arc<Entries>,
        requests: &Arc<Requests>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ttl: settings.ttl,
            leases: leases.clone(),
            inodes: inodes.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            invalidator: invalidator.clone(),
            fences: fences.clone(),
            entries: entries.clone(),
            requests: requests.clone(),
        })
    }

    /// Looks up `name` in the cache, or else at the OM. Calls `on_file_miss` if that finds a file that may be cached.
    pub(super) async fn lookup(
        &self,
        caller: &Caller,
        parent: Arc<Inode>,
        name: &[u8],
        on_file_miss: impl FnOnce(&Arc<Inode>),
    ) -> Result<LookupReply> {
        if let Some(result) = self.entries.cached_lookup(&parent, name) {
            return Ok(result);
        }
        if let Some(attrs) = self.entries.cached_directory(&parent, name) {
            return Ok(LookupReply::Inode(attrs));
        }
        // Taken first, so that a change that is queued after the check voids the reply.
        let (dir, issued) = (parent.children(), parent.request_epoch());
        if parent.is_create_unanswered() || parent.names().lock().is_queued(name) {
            self.queue.drain().await?;
        }
        let found = self
            .callers
            .call_as(caller, |ns| async move { ns.find(dir, name).await })
            .await?;
        match found {
            LookupResult::Inode(found) => {
                let is_leased = found.leased;
                let attrs = self.entries.cache_entry(&parent, name, *found, issued)?.1;
                if is_leased && attrs.attr.kind == InodeKind::File {
                    on_file_miss(&parent);
                }
                Ok(LookupReply::Inode(attrs))
            }
            LookupResult::Absent { leased } => {
                let mut names = parent.names().lock();
                let cached = leased && names.insert_negative(name, issued);
                Ok(LookupReply::Absent(
                    match cached && self.leases.is_valid(issued.generation) {
                        true => self.entries.absence_validity(&parent, &mut names),
                        false => self.ttl,
                    },
                ))
            }
        }
    }

    /// With `for_stat`, the reply may show writes that another mount has not sent yet.
    pub(super) async fn get_attr(&self, ino: u64, for_stat: bool) -> Result<AttrReply> {
        let inode = self.inodes.get(ino)?;
        if inode.is_directory() {
            inode.names().lock().note_use();
            if self.fences.is_raised(inode.id) {
                self.fences.pass(&inode, self.list(&inode)).await;
            }
        }
        self.invalidator.await_resize(&inode).await;
        let unsent = match for_stat {
            true => self.requests.stat(&inode).await?,
            false => self.requests.revalidate(&inode).await.map(|()| None)?,
        };
        let mut attrs = self.entries.attr_reply(&inode);
        if let Some(row) = unsent {
            attrs = AttrReply::new(inode.attr_with(Some(&row)), self.ttl);
            inode.set_likely_kernel_size(attrs.attr.size);
        }
        self.invalidator
            .before_reporting_size(&inode, attrs.attr.size)
            .await;
        Ok(attrs)
    }

    /// Returns the first entries of a directory at the OM.
    async fn list(&self, dir: &Inode) -> Option<ReadDirResponse> {
        let namespace = self.sessions.namespace();
        let page = namespace.read_page(dir.children(), b"", LISTED).await;
        page.ok()
            .inspect(|it| self.inodes.note_uncached(&it.entries))
    }

    pub(super) async fn read_link(&self, ino: u64) -> Result<Bytes> {
        let inode = self.inodes.get(ino)?;
        self.requests.revalidate(&inode).await?;
        inode.with_row(|row| match row.kind() {
            InodeKind::Symlink => Ok(row.symlink_target.clone()),
            _ => Err(Errno::EINVAL.into()),
        })
    }
}
