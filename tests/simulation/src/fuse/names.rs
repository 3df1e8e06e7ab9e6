//! The system calls that change names. Each holds the locks of its directories until it has taken the reply.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use tokio::sync::RwLockWriteGuard;

use super::cache::Inode;
use super::messages::{Entry, Request};
use super::walk::{Trust, retry_stale};
use super::{Result, Thread};

/// Locks each inode once, in an order that is the same for all threads.
async fn lock_all<'a>(
    inodes: impl IntoIterator<Item = &'a Arc<Inode>>,
) -> Vec<RwLockWriteGuard<'a, ()>> {
    let (mut inodes, mut guards) = (Vec::from_iter(inodes), Vec::new());
    inodes.sort_by_key(|inode| inode.node);
    inodes.dedup_by_key(|inode| inode.node);
    for inode in inodes {
        guards.push(inode.lock.write().await);
    }
    guards
}

/// `fuse_entry_unlinked`.
fn drop_link(inode: &Inode) {
    inode.modify(|attr| attr.links = attr.links.saturating_sub(1));
}

impl Thread {
    pub(crate) async fn mkdir(&self, path: &str) -> Result<()> {
        retry_stale(path, async |trust| {
            let (dir, name) = self.walk_to_parent(path, trust).await?;
            let _locked = self.lock_new_name(&dir, name).await?;
            self.create_entry(&dir, name, Request::Mkdir(name))
                .await
                .map(drop)
        })
        .await
    }

    pub(crate) async fn link(&self, from: &str, to: &str) -> Result<()> {
        retry_stale(from, async |trust| {
            let file = self.walk(from, trust).await?;
            let (dir, name) = self.walk_to_parent(to, trust).await?;
            let _locked = (
                self.lock_new_name(&dir, name).await?,
                file.lock.write().await,
            );
            self.create_entry(&dir, name, Request::Link(file.node, name))
                .await
                .map(drop)
        })
        .await
    }

    /// `filename_create`.
    async fn lock_new_name<'a>(
        &self,
        dir: &'a Inode,
        name: &str,
    ) -> Result<RwLockWriteGuard<'a, ()>> {
        let locked = dir.lock.write().await;
        match self.lookup_locked(dir, name, Trust::Nothing).await?.inode {
            Some(_) => Err(Errno::EEXIST),
            None => Ok(locked),
        }
    }

    /// `create_new_entry`: returns the inode and the rest of the reply.
    pub(super) async fn create_entry(
        &self,
        dir: &Inode,
        name: &str,
        request: Request<'_>,
    ) -> Result<(Arc<Inode>, Bytes)> {
        self.check_permission(dir).await?;
        let sent = self.superblock.stamp().of_change();
        let mut reply = self.call(dir, request).await?;
        let dentry = dir.add_child(name, Entry::decode(&mut reply), sent).await;
        dir.expire();
        Ok((dentry.inode.clone().expect("the reply has an inode"), reply))
    }

    pub(crate) async fn unlink(&self, path: &str) -> Result<()> {
        self.remove(path, Request::Unlink).await
    }

    pub(crate) async fn rmdir(&self, path: &str) -> Result<()> {
        self.remove(path, Request::Rmdir).await
    }

    async fn remove<'p>(&self, path: &'p str, request: fn(&'p str) -> Request<'p>) -> Result<()> {
        retry_stale(path, async |trust| {
            let (dir, name) = self.walk_to_parent(path, trust).await?;
            let _dir = dir.lock.write().await;
            let dentry = self.lookup_locked(&dir, name, trust).await?;
            let inode = dentry.inode.as_ref().ok_or(Errno::ENOENT)?;
            self.check_permission(&dir).await?;
            let _inode = inode.lock.write().await;
            let reply = self.call(&dir, request(name)).await;
            if matches!(reply, Ok(_) | Err(Errno::ENOENT)) {
                dir.detach(name, &dentry);
            }
            reply?;
            dir.expire();
            drop_link(inode);
            Ok(())
        })
        .await
    }

    /// renameat2(2) of a file, within a directory or between siblings. `flags` is 0 or `RENAME_NOREPLACE`.
    pub(crate) async fn rename(&self, from: &str, to: &str, flags: u32) -> Result<()> {
        retry_stale(from, async |trust| {
            let (old_dir, old_name) = self.walk_to_parent(from, trust).await?;
            let (new_dir, new_name) = self.walk_to_parent(to, trust).await?;
            let _dirs = lock_all([&old_dir, &new_dir]).await;
            let old = self.lookup_locked(&old_dir, old_name, trust).await?;
            let file = old.inode.as_ref().ok_or(Errno::ENOENT)?;
            let new = self
                .lookup_locked(&new_dir, new_name, Trust::Nothing)
                .await?;
            match &new.inode {
                Some(_) if flags == libc::RENAME_NOREPLACE => return Err(Errno::EEXIST),
                // `vfs_rename` takes the names for links of one file, and sends no request.
                Some(target) if target.node == file.node => return Ok(()),
                _ => {}
            }
            self.check_permission(&old_dir).await?;
            self.check_permission(&new_dir).await?;
            let _files = lock_all(new.inode.iter().chain([file])).await;
            let request = Request::Rename(old_name, new_dir.node, new_name, flags);
            let reply = self.call(&old_dir, request).await;
            if matches!(reply, Ok(_) | Err(Errno::ENOENT)) {
                old_dir.detach(old_name, &old);
                new_dir.detach(new_name, &new);
            }
            reply?;
            // `d_move`: the entry keeps the validity that its old name had.
            new_dir.attach(new_name, old.clone());
            file.modify(|_| {});
            new.inode.as_deref().into_iter().for_each(drop_link);
            old_dir.expire();
            new_dir.expire();
            Ok(())
        })
        .await
    }
}
