//! lookup, getattr and readlink.

pub mod export;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::namespace::LookupResult;

use crate::cache::alias::Entry;
use crate::cache::attr::AttrReply;
use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::cache::names::CachedName;
use crate::errno::{FsError, Result};
use crate::vfs::{Caller, Vfs};
use crate::wire::{self, InodeKind, InodeRef};

/// Maximum length of a name, in bytes.
const NAME_MAX: usize = 255;

/// Fails with ENAMETOOLONG above [`NAME_MAX`].
pub(crate) fn check_name(name: &[u8]) -> Result<()> {
    if name.len() > NAME_MAX {
        return Err(Errno::ENAMETOOLONG.into());
    }
    Ok(())
}

/// The result of a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LookupReply {
    /// The name exists. One lookup was counted, which [`Vfs::forget`] subtracts.
    Inode(AttrReply),
    /// The name does not exist. The kernel may cache that for this long.
    Absent(Duration),
}

impl Vfs {
    /// Looks up `name` in the cache, or else at the OM.
    pub(crate) async fn live_lookup(
        &self,
        caller: &Caller,
        parent: Arc<Inode>,
        name: &[u8],
    ) -> Result<LookupReply> {
        if let Some(result) = self.cached_lookup(&parent, name) {
            return Ok(result);
        }
        // Taken first, so that a change that is queued after the check voids the reply.
        let (dir, issued) = (parent.children(), parent.request_epoch());
        if parent.is_create_unanswered() || parent.names().lock().is_queued(name) {
            self.write_back.drain().await?;
        }
        let found = self
            .call_as(caller, |ns| async move { ns.find(dir, name).await })
            .await?;
        match found {
            LookupResult::Inode(found) => Ok(LookupReply::Inode(
                self.cache_entry(&parent, name, *found, issued)?.1,
            )),
            LookupResult::Absent { leased } => {
                let mut names = parent.names().lock();
                let cached = leased && names.insert_negative(name, issued);
                Ok(LookupReply::Absent(
                    match cached && self.leases.is_valid(issued.generation) {
                        true => self.absence_validity(&parent, &mut names),
                        false => self.ttl,
                    },
                ))
            }
        }
    }

    /// Serves a lookup from the cache. Returns `None` on a miss.
    pub(crate) fn cached_lookup(&self, parent: &Inode, name: &[u8]) -> Option<LookupReply> {
        let mut names = parent.names().lock();
        match names.find(name, &self.leases) {
            CachedName::Inode(id) => {
                let entry_valid = self.entry_validity(parent, &mut names);
                drop(names);
                let inode = self.inodes.lookup_leased(id)?;
                Some(LookupReply::Inode(AttrReply {
                    entry_valid,
                    ..self.attr_reply(&inode)
                }))
            }
            CachedName::Absent => Some(LookupReply::Absent(
                self.absence_validity(parent, &mut names),
            )),
            CachedName::Unknown => None,
        }
    }

    /// Caches an entry that was created or listed, and counts one lookup.
    pub(crate) fn register_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        found: wire::Inode,
        issued: RequestEpoch,
    ) -> Result<AttrReply> {
        let (inode, attrs) = self.cache_entry(parent, name, found, issued)?;
        Ok(self.pass_entry(parent, name, &inode, attrs, issued))
    }

    /// Records that the kernel receives an entry other than by a lookup. Returns the attributes for the reply.
    pub(crate) fn pass_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        inode: &Inode,
        attrs: AttrReply,
        issued: RequestEpoch,
    ) -> AttrReply {
        let leased = (attrs.valid > self.ttl).then_some(issued);
        let entry = Entry::new(parent.id, name, &attrs.attr, leased);
        inode.kernel_view.lock().record_entry(entry);
        self.offer(inode, attrs)
    }

    /// Caches a reply about a name, and counts one lookup.
    fn cache_entry(
        &self,
        parent: &Inode,
        name: &[u8],
        found: wire::Inode,
        issued: RequestEpoch,
    ) -> Result<(Arc<Inode>, AttrReply)> {
        let leased = found.leased && self.leases.is_valid(issued.generation);
        let inode = self.inodes.insert(found, issued)?;
        let mut attrs = self.attr_reply(&inode);
        let mut names = parent.names().lock();
        if leased && names.insert(name, inode.id, issued) {
            attrs.entry_valid = self.entry_validity(parent, &mut names);
        } else {
            names.evict(name);
            attrs.valid = self.ttl;
        }
        Ok((inode, attrs))
    }

    pub(crate) async fn live_get_attr(&self, ino: u64) -> Result<AttrReply> {
        let inode = self.inodes.get(ino)?;
        self.revalidate(&inode).await?;
        let attrs = self.attr_reply(&inode);
        self.before_reporting_size(&inode, attrs.attr.size).await;
        Ok(attrs)
    }

    /// Fetches the inode's row unless a lease covers the cached one.
    pub(crate) async fn revalidate(&self, inode: &Inode) -> Result<()> {
        if inode.is_leased() {
            return Ok(());
        }
        self.refresh(inode).await
    }

    /// Like [`Vfs::revalidate`], but keeps the cached row while the OM is unavailable, so open files stay readable.
    pub(crate) async fn revalidate_unless_outage(&self, inode: &Inode) -> Result<()> {
        if inode.is_leased() {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = self.leases.outage() => Ok(()),
            refreshed = self.refresh(inode) => refreshed,
        }
    }

    /// Fetches the inode's row. An unlinked inode that the OM has deleted keeps its cached row.
    pub(crate) async fn refresh(&self, inode: &Inode) -> Result<()> {
        let issued = inode.request_epoch();
        match self
            .call_with_location(inode, |location| self.namespace.get_attr(location))
            .await
        {
            Ok(found) => inode.update_from_read(found, issued),
            Err(error)
                if inode.is_unlinked() && (error.is(Errno::ENOENT) || error.is(Errno::ESTALE)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Sends the inode's queued changes, then calls `call` with the inode's location. On ESTALE, waits for this mount's
    /// renames in flight and retries if the location has changed.
    pub(crate) async fn call_with_location<T, E, F, Fut>(&self, inode: &Inode, call: F) -> Result<T>
    where
        F: Fn(InodeRef) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        FsError: From<E>,
    {
        self.drain_inode(inode).await?;
        loop {
            let location = inode.reference();
            let error = match call(location.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => FsError::from(error),
            };
            if !error.is(Errno::ESTALE) {
                return Err(error);
            }
            drop(self.renaming.write().await);
            if inode.reference() == location {
                return Err(error);
            }
        }
    }

    pub(crate) async fn live_read_link(&self, ino: u64) -> Result<Bytes> {
        let inode = self.inodes.get(ino)?;
        self.revalidate(&inode).await?;
        inode.with_row(|row| match row.kind() {
            InodeKind::Symlink => Ok(row.symlink_target.clone()),
            _ => Err(Errno::EINVAL.into()),
        })
    }
}
