//! rename, with NOREPLACE, EXCHANGE and WHITEOUT.

use std::sync::Arc;

use bytes::Bytes;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::row_cache::update_parent;
use crate::cache::names::CachedName;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::arguments::{Name, Target, check_not_reserved};
use crate::vfs::live::remove::Remover;
use crate::wire::RenameRequest;

#[boxed_async]
impl Remover {
    /// Renames atomically for all clients. With `whiteout`, a character device 0:0 takes the old name.
    pub(crate) async fn rename(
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
        let request = RenameRequest {
            from_dir: Some(source.children()),
            from_name: Bytes::copy_from_slice(from.name),
            to_dir: Some(destination.children()),
            to_name: Bytes::copy_from_slice(to.name),
            no_replace: target == Target::NoReplace,
            exchange: target == Target::Exchange,
            whiteout,
            holders: None,
            known_from_dir: None,
            known_to_dir: None,
            finished_from_id: self.finished_at(&source, from.name),
            finished_to_id: self.finished_at(&destination, to.name),
        };
        if source.id != destination.id {
            self.quota_modes.learn(&source).await;
            self.quota_modes.learn(&destination).await;
        }
        self.write_back
            .acquire_entries((&source, from.name), (&destination, to.name))
            .await;
        self.queue.wait_for_room().await;
        // The new name must show the old or the new content.
        let replaces = destination.names().lock().find(to.name, &self.leases) != CachedName::Absent;
        self.publish_at(&source, from.name, replaces).await?;
        if target == Target::Exchange {
            self.publish_at(&destination, to.name, true).await?;
        }
        if let Some(moved) = self
            .write_back
            .queue_rename(caller, (&source, &destination), &request)
        {
            share_validity(&source, &destination);
            self.moves.renamed(moved.id, to.parent, to.name);
            return Ok(());
        }
        self.queue.forget_files();
        // A queued commit of the file may be refused.
        self.drain_without_loss().await?;
        self.publish_at(&source, from.name, replaces).await?;
        if target == Target::Exchange {
            self.publish_at(&destination, to.name, true).await?;
        }
        self.send_rename(caller, (&source, from), (&destination, to), request)
            .await
    }

    async fn send_rename(
        &self,
        caller: &Caller,
        (source, from): (&Arc<Inode>, Name<'_>),
        (destination, to): (&Arc<Inode>, Name<'_>),
        request: RenameRequest,
    ) -> Result<()> {
        let _removal = self.local_opens.begin_removal().await?;
        let _renaming = self.requests.begin_rename().await;
        let issued = self.leases.request_epoch();
        let change = self.own_changes.changing_name(source, from.name);
        let _target = self.own_changes.changing_name(destination, to.name);
        share_validity(source, destination);
        let reply = self
            .requests
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.rename(request).await }
            })
            .await;
        change.record_outcome(&reply);
        self.invalidate_renamed(source, &from, destination, &to);
        share_validity(source, destination);
        let reply = update_parent(source, reply, issued, |reply| reply.from_parent.take());
        let reply = update_parent(destination, reply, issued, |reply| reply.to_parent.take())?;
        change.record_files(&[reply.object_id, reply.replaced_id]);
        let fences = &self.fences;
        fences
            .follow_rename(
                (source.id, from.name),
                (destination, to.name),
                reply.object_id,
            )
            .await;
        if request.exchange {
            fences
                .follow_rename(
                    (destination.id, to.name),
                    (source, from.name),
                    reply.replaced_id,
                )
                .await;
            fences.note_moved(source.id, from.name, reply.replaced_id);
        }
        fences.note_moved(destination.id, to.name, reply.object_id);
        match request.exchange {
            true => {
                self.inodes
                    .moved(reply.replaced_id, source.children(), request.from_name);
                self.moves
                    .renamed(reply.replaced_id, from.parent, from.name);
            }
            _ if reply.replaced_id != 0 && reply.replaced_id != reply.object_id => {
                let left = reply.replaced_nlink;
                self.inodes.record_unlink(reply.replaced_id, left);
            }
            _ => {}
        }
        self.inodes
            .moved(reply.object_id, destination.children(), request.to_name);
        self.moves.renamed(reply.object_id, to.parent, to.name);
        Ok(())
    }

    /// Prepares the file at `name` for a new name. Fails if it is closed and its content was lost. If it `replaces`
    /// another file, its buffered data is queued or committed first, and the loss of an open file counts too.
    async fn publish_at(&self, dir: &Inode, name: &[u8], replaces: bool) -> Result<()> {
        let Some(inode) = self.written_file_at(dir, name) else {
            return Ok(());
        };
        if replaces {
            self.flusher.queue_or_write_out(&inode).await;
        }
        inode.check_fit_for_new_name()?;
        match replaces && !inode.is_directory() {
            true => inode.check_no_loss(),
            false => Ok(()),
        }
    }

    /// Returns the inode at `name`. If the name is not cached, finds only a file with buffered or lost data.
    fn written_file_at(&self, dir: &Inode, name: &[u8]) -> Option<Arc<Inode>> {
        let cached = dir.names().lock().find(name, &self.leases);
        let location = dir.children();
        match cached {
            CachedName::Inode(id) => self.inodes.peek(id),
            CachedName::Absent => None,
            CachedName::Unknown => {
                let dirty = self
                    .dirty
                    .files()
                    .find(|inode| inode.is_at(&location, name));
                match dirty {
                    None if self.losses.count() > 0 => self.inodes.lost_at(&location, name),
                    dirty => dirty,
                }
            }
        }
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
        let until = from.names().lock().valid_until;
        let mut names = to.names().lock();
        names.valid_until = names.valid_until.max(until);
        names.lose_track();
    }
}
