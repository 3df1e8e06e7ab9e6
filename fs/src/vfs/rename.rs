//! rename, with NOREPLACE, EXCHANGE and WHITEOUT.

use std::sync::Arc;

use bytes::Bytes;

use crate::errno::Result;
use crate::inode::Inode;
use crate::name_cache::CachedName;
use crate::vfs::leases::update_parent;
use crate::vfs::router::check_not_reserved;
use crate::vfs::{Caller, Vfs};
use crate::wire::RenameRequest;

/// A name in a directory.
#[derive(Debug, Clone, Copy)]
pub struct Name<'a> {
    /// Inode number of the directory.
    pub parent: u64,
    /// The name.
    pub name: &'a [u8],
}

/// How a rename treats an existing target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Replaces the target where POSIX allows it.
    Replace,
    /// Fails with EEXIST.
    NoReplace,
    /// Swaps the two names. Fails with ENOENT if the target does not exist.
    Exchange,
}

impl Vfs {
    /// Renames atomically for all clients. With `whiteout`, a character device 0:0 takes the old name.
    pub(super) async fn live_rename(
        &self,
        caller: &Caller,
        (source, from): (Arc<Inode>, &[u8]),
        (destination, to): (Arc<Inode>, &[u8]),
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        let from = Name {
            parent: source.id,
            name: from,
        };
        let to = Name {
            parent: destination.id,
            name: to,
        };
        check_not_reserved(&source, from.name)?;
        check_not_reserved(&destination, to.name)?;
        let (from_dir, to_dir) = (source.children(), destination.children());
        let (from_name, to_name) = (
            Bytes::copy_from_slice(from.name),
            Bytes::copy_from_slice(to.name),
        );
        let request = RenameRequest {
            from_dir: Some(from_dir),
            from_name: from_name.clone(),
            to_dir: Some(to_dir),
            to_name: to_name.clone(),
            no_replace: target == Target::NoReplace,
            exchange: target == Target::Exchange,
            whiteout,
            holders: None,
        };
        // Replacing a file by rename must leave the old or the new content. If the new content was lost, the rename
        // fails.
        self.write_out_at(&source, from.name).await?;
        if target == Target::Exchange {
            self.write_out_at(&destination, to.name).await?;
        }
        let _renaming = self.renaming.read().await;
        let issued = self.leases.request_epoch();
        let change = self.changing_name(&source, from.name);
        let _target = self.changing_name(&destination, to.name);
        share_validity(&source, &destination);
        let reply = self
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.rename(request).await }
            })
            .await;
        change.record_outcome(&reply);
        self.invalidate_renamed(&source, &from, &destination, &to);
        share_validity(&source, &destination);
        let reply = update_parent(&source, reply, issued, |reply| reply.from_parent.take());
        let reply = update_parent(&destination, reply, issued, |reply| reply.to_parent.take())?;
        match target {
            Target::Exchange => {
                self.inodes.moved(reply.replaced_id, from_dir, from_name);
                self.entry_moved(reply.replaced_id, from);
            }
            _ if reply.replaced_id != 0 && reply.replaced_id != reply.object_id => {
                let left = reply.replaced_nlink;
                self.inodes.record_unlink(reply.replaced_id, left);
            }
            _ => {}
        }
        self.inodes.moved(reply.object_id, to_dir, to_name);
        self.entry_moved(reply.object_id, to);
        Ok(())
    }

    /// Performs the deferred commit of the file at `name`, and fails if its data was lost. If the name is not cached,
    /// commits every file that it may refer to.
    async fn write_out_at(&self, dir: &Inode, name: &[u8]) -> Result<()> {
        let cached = dir.names().lock().find(name, &self.leases);
        match cached {
            CachedName::Inode(id) => {
                if let Some(inode) = self.inodes.peek(id) {
                    self.write_out_deferred(&inode).await?;
                }
            }
            CachedName::Unknown => {
                let location = dir.children();
                let dirty = self.dirty.iter().map(|entry| entry.value().clone());
                let current = self.inodes.at(&location, name);
                let candidates: Vec<_> = dirty.filter(|i| i.may_be_at(&location, name)).collect();
                for inode in candidates {
                    let is_current = current
                        .as_ref()
                        .is_some_and(|current| current.id == inode.id);
                    // Another file's write-back error must not fail this rename.
                    if !is_current && inode.data().buffer.lock().is_deferred() {
                        self.write_out(&inode).await;
                    }
                }
                if let Some(inode) = current {
                    self.write_out_deferred(&inode).await?;
                }
            }
            CachedName::Absent => {}
        }
        Ok(())
    }

    /// Invalidates both names, even after an error: a rename whose reply was lost may have been applied.
    fn invalidate_renamed(
        &self,
        source: &Inode,
        from: &Name<'_>,
        destination: &Inode,
        to: &Name<'_>,
    ) {
        for (dir, name) in [(source, from.name), (destination, to.name)] {
            let epoch = self.leases.next_epoch();
            dir.names().lock().invalidate(name, epoch);
        }
    }
}

/// An entry keeps its validity when the kernel moves it between two directories.
fn share_validity(one: &Inode, other: &Inode) {
    for (from, to) in [(one, other), (other, one)] {
        let validity = from.names().lock().validity;
        to.names().lock().validity.extend(validity);
    }
}
