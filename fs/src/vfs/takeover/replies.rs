//! The replies to resent requests that an earlier server has carried out.

use bytes::Bytes;
use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::vfs::Vfs;
use crate::vfs::arguments::Name;
use crate::wire::{self, InodeKind};

#[boxed_async]
impl Vfs {
    /// Returns the entry that the request has made for the inode `object_id`. Counts one lookup.
    pub(crate) async fn repeat_entry(
        &self,
        caller: &Caller,
        at: Name<'_>,
        kind: InodeKind,
        object_id: u64,
    ) -> Result<AttrReply> {
        // The outcome lacks the mount's number of a snapshot, and of a directory in an object store.
        let dir = self.inodes.peek(at.parent);
        let Some(dir) =
            dir.filter(|it| kind != InodeKind::Directory || !it.children().is_object_store())
        else {
            return match self.lookup(caller, at.parent, at.name).await? {
                LookupReply::Inode(attrs) => Ok(attrs),
                LookupReply::Absent(_) => Err(Errno::ENOENT.into()),
            };
        };
        let location = wire::InodeRef {
            dir: Some(dir.children()),
            name: Bytes::copy_from_slice(at.name),
            object_id,
        };
        let issued = dir.request_epoch();
        let row = match self.sessions.namespace().get_attr(location.clone()).await {
            Ok(found) => found.row,
            Err(error) if error.is_transient() => return Err(error.into()),
            // Another client has removed it since.
            Err(_) => None,
        };
        let row = row.unwrap_or_else(|| wire::InodeRow {
            object_id,
            kind: self
                .inodes
                .peek(object_id)
                .map_or(kind, |it| it.with_row(wire::InodeRow::kind))
                .into(),
            nlink: 1,
            ..Default::default()
        });
        // Without a lease, because it may have been renamed too.
        let found = wire::Inode {
            r#ref: Some(location),
            row: Some(row),
            ..Default::default()
        };
        self.entries.register_entry(&dir, at.name, found, issued)
    }

    /// Records the new place of the inode `moved`. That is 0 for a directory of an object store.
    pub(crate) fn repeat_rename(&self, from: Name<'_>, to: Name<'_>, moved: u64) -> Result<()> {
        let from_dir = self.inodes.get(from.parent)?.children();
        let to_dir = self.inodes.get(to.parent)?.children();
        let prefixes = self.callers.prefixes(&from_dir).filter(|_| moved == 0);
        let moved = prefixes
            .and_then(|it| it.renamed((&from_dir, from.name), (&to_dir, to.name)))
            .unwrap_or(moved);
        self.inodes
            .moved(moved, to_dir, Bytes::copy_from_slice(to.name));
        self.moves.renamed(moved, to.parent, to.name);
        Ok(())
    }
}
