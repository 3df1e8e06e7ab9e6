//! The root of the mount: the whole namespace, or any directory in it. The mount holds the directory by its inode number,
//! so it follows a rename. If the root is in a snapshot, inodes have their live numbers, which backup programs compare.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use nix::errno::Errno;
use nix::unistd::{Gid, Uid};
use ozone_macros::boxed_async;

use crate::cache::inode::ROOT;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::NodeIds;
use crate::kernel::entries::LookupReply;
use crate::vfs::Vfs;
use crate::vfs::router::snapshot_bits;
use crate::wire::InodeKind;

/// Maximum number of bucket links on the way to the root.
const MAX_LINKS: usize = 40;
/// Maximum depth below the root at which a file handle is resolved.
const MAX_DEPTH: usize = 4096;

fn names_of(path: &str) -> impl DoubleEndedIterator<Item = String> {
    path.split('/')
        .filter(|name| !matches!(*name, "" | "."))
        .map(str::to_owned)
}

#[boxed_async]
impl Vfs {
    pub(crate) fn nodes(&self) -> NodeIds {
        let root = self.root.load(Ordering::Relaxed);
        NodeIds {
            root,
            mask: self.mask.with(snapshot_bits(root).unwrap_or(0)),
        }
    }

    /// Makes the directory at `path` the root, before the kernel's first request. Follows bucket links, but no symbolic
    /// link, by which a user could redirect the mount. The lookups are never forgotten, which keeps the path cached.
    pub(crate) async fn set_root(&self, path: &str) -> Result<()> {
        let caller = Caller {
            uid: Uid::effective().as_raw(),
            gid: Gid::effective().as_raw(),
            pid: None,
            is_guarded: false,
        };
        let mut names: VecDeque<String> = names_of(path).collect();
        let (mut dir, mut above, mut links) = (ROOT, Vec::new(), 0);
        while let Some(name) = names.pop_front() {
            if name == ".." {
                dir = above.pop().unwrap_or(ROOT);
                continue;
            }

            let LookupReply::Inode(found) = self.lookup(&caller, dir, name.as_bytes()).await?
            else {
                return Err(Errno::ENOENT.into());
            };
            let ino = found.attr.ino;
            // Invalidations must not wait for the kernel to receive this reply.
            self.kernel_view(ino, |view| view.offered = false);
            match found.attr.kind {
                InodeKind::Directory => above.push(std::mem::replace(&mut dir, ino)),
                InodeKind::Symlink if links == MAX_LINKS => return Err(Errno::ELOOP.into()),
                InodeKind::Symlink if above.len() == 1 => {
                    links += 1;
                    let target = self.read_link(ino).await?;
                    for name in names_of(&String::from_utf8_lossy(&target)).rev() {
                        names.push_front(name);
                    }
                }
                _ => return Err(Errno::ENOTDIR.into()),
            }
        }
        self.root.store(dir, Ordering::Relaxed);
        Ok(())
    }

    /// Fails with ESTALE unless the inode is the root or lies below it. A file handle can name any inode.
    pub(super) async fn check_inside(&self, mut ino: u64) -> Result<()> {
        let root = self.nodes().root;
        for _ in 0..MAX_DEPTH {
            if root == ROOT || ino == root {
                return Ok(());
            }
            if ino == ROOT {
                break;
            }
            ino = self.parent_of(ino).await?;
        }
        Err(Errno::ESTALE.into())
    }

    /// Commits all buffered changes of the mount, for syncfs(2) and sync(2).
    pub(crate) async fn sync_fs(&self) -> Result<()> {
        self.syncer.sync_fs().await
    }

    /// [`Vfs::fsync_dir`] for the kernel. On the root, commits all buffered changes of the mount.
    pub(crate) async fn fsync_dir_node(&self, node: u64, handle: u64) -> Result<()> {
        if node != ROOT {
            return self.fsync_dir(handle).await;
        }
        // The mount reports a loss only once. A directory reports its own to each of its handles.
        let (all, own) = tokio::join!(self.syncer.sync_all(), self.fsync_dir(handle));
        all.and(own)
    }
}
