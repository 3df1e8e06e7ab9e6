//! Resolves paths, as `fs/namei.c` does. A path is relative, and has no symbolic links or dots.

use std::sync::Arc;

use nix::errno::Errno;

use super::cache::{Dentry, Inode};
use super::messages::{Attr, AttrReply, Entry, Handle, Request};
use super::{Result, Thread};
use crate::trace;

/// Whether a lookup accepts an entry that has not expired.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    Cache,
    /// `LOOKUP_REVAL`, `LOOKUP_EXCL` or `LOOKUP_RENAME_TARGET`.
    Nothing,
}

/// `retry_estale`: repeats a call on a path, but only once.
pub(super) async fn retry_stale<T>(
    path: &str,
    call: impl AsyncFn(Trust) -> Result<T>,
) -> Result<T> {
    match Box::pin(call(Trust::Cache)).await {
        Err(Errno::ESTALE) => {
            trace::event("stale path", path);
            Box::pin(call(Trust::Nothing)).await
        }
        result => result,
    }
}

impl Thread {
    pub(crate) async fn chdir(&mut self, path: &str) -> Result<()> {
        self.working_dir = self.open_path(path).await?;
        Ok(())
    }

    /// open(2) with `O_PATH`, of which the mount learns nothing.
    pub(crate) async fn open_path(&self, path: &str) -> Result<Arc<Inode>> {
        retry_stale(path, async |trust| self.walk(path, trust).await).await
    }

    pub(crate) async fn stat(&self, path: &str) -> Result<Attr> {
        retry_stale(path, async |trust| {
            self.fstat(&*self.walk(path, trust).await?).await
        })
        .await
    }

    /// `fuse_update_get_attr`.
    pub(crate) async fn fstat(&self, inode: &Inode) -> Result<Attr> {
        if inode.has_valid_attr() {
            return Ok(inode.attr());
        }
        self.request_attr(inode, None).await
    }

    /// `fuse_do_getattr`: the caller gets the attributes of the reply even if the cache discards them.
    pub(super) async fn request_attr(&self, inode: &Inode, file: Option<Handle>) -> Result<Attr> {
        let sent = self.superblock.stamp();
        let reply = AttrReply::decode(&mut self.call(inode, Request::GetAttr(file)).await?);
        inode.update(reply, sent).await;
        Ok(reply.attr)
    }

    /// `fuse_permission` with `default_permissions`. The one user owns all files, so only the request matters.
    pub(super) async fn check_permission(&self, inode: &Inode) -> Result<()> {
        if !inode.has_valid_mode() {
            self.fstat(inode).await?;
        }
        Ok(())
    }

    pub(super) async fn walk(&self, path: &str, trust: Trust) -> Result<Arc<Inode>> {
        let (dir, name) = self.walk_to_parent(path, trust).await?;
        self.step(&dir, name, trust).await
    }

    /// `link_path_walk`: returns the last name and its directory.
    pub(super) async fn walk_to_parent<'p>(
        &self,
        mut path: &'p str,
        trust: Trust,
    ) -> Result<(Arc<Inode>, &'p str)> {
        let mut dir = self.working_dir.clone();
        loop {
            self.check_permission(&dir).await?;
            let Some((name, rest)) = path.split_once('/') else {
                return Ok((dir, path));
            };
            (dir, path) = (self.step(&dir, name, trust).await?, rest);
        }
    }

    /// `walk_component`.
    async fn step(&self, dir: &Inode, name: &str, trust: Trust) -> Result<Arc<Inode>> {
        let dentry = match self.lookup_cached(dir, name, trust).await {
            Some(dentry) => dentry,
            None => {
                let _shared = dir.lock.read().await;
                self.lookup_locked(dir, name, trust).await?
            }
        };
        dentry.inode.clone().ok_or(Errno::ENOENT)
    }

    /// `lookup_fast`: takes no lock, even for a request.
    pub(super) async fn lookup_cached(
        &self,
        dir: &Inode,
        name: &str,
        trust: Trust,
    ) -> Option<Arc<Dentry>> {
        let dentry = dir.child(name)?;
        if self.revalidate(dir, name, &dentry, trust).await {
            return Some(dentry);
        }
        dir.detach(name, &dentry);
        None
    }

    /// `__lookup_slow`: the caller holds the lock of `dir`. Starts over if the entry from another thread is invalid.
    pub(super) async fn lookup_locked(
        &self,
        dir: &Inode,
        name: &str,
        trust: Trust,
    ) -> Result<Arc<Dentry>> {
        loop {
            let turn = dir.lock_name(name).await;
            if dir.child(name).is_none() {
                let sent = self.superblock.stamp();
                let entry = self.request_entry(dir, name).await?;
                return Ok(dir.add_child(name, entry, sent).await);
            }
            drop(turn);
            if let Some(dentry) = self.lookup_cached(dir, name, trust).await {
                return Ok(dentry);
            }
        }
    }

    /// `fuse_dentry_revalidate`: a reply with another inode is discarded.
    async fn revalidate(&self, dir: &Inode, name: &str, dentry: &Dentry, trust: Trust) -> bool {
        let sent = self.superblock.stamp();
        if !dentry.is_in_epoch(sent) {
            return false;
        }
        if trust == Trust::Cache && !dentry.is_expired() {
            return true;
        }
        let Some(inode) = &dentry.inode else {
            return false;
        };
        let entry = self.request_entry(dir, name).await.unwrap_or_default();
        if entry.node == inode.node {
            self.superblock.accept(entry, sent).await;
            dentry.set_validity(entry.valid);
        } else if entry.node != 0 {
            self.superblock.forget(entry.node, 1);
        }
        entry.node == inode.node
    }

    async fn request_entry(&self, dir: &Inode, name: &str) -> Result<Entry> {
        match self.call(dir, Request::Lookup(name)).await {
            Err(Errno::ENOENT) => Ok(Entry::default()),
            reply => Ok(Entry::decode(&mut reply?)),
        }
    }
}
