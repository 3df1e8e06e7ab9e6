//! The notifications with which a mount invalidates the kernel's caches.

use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ozone_common::preemption;
use ozone_fs::{KernelCache, NodeIds, Stale};
use ozone_model::grants::ALL_BYTES;

use super::cache::{Inode, Superblock};
use crate::kernel::one_in;
use crate::trace;

/// Receives the notifications on the threads of the mount.
#[derive(Clone)]
pub(super) struct Receiver {
    superblock: Arc<Superblock>,
    nodes: NodeIds,
    /// These depend on the version of Linux.
    has_epochs: bool,
    invalidates_negative_entries: bool,
}

impl Receiver {
    pub(super) fn new(superblock: &Arc<Superblock>, nodes: NodeIds) -> Self {
        Self {
            superblock: superblock.clone(),
            nodes,
            has_epochs: !one_in(12),
            invalidates_negative_entries: !one_in(4),
        }
    }

    /// `fuse_reverse_inval_entry`: waits for the calls that hold the lock of the directory.
    async fn invalidate_name(&self, dir: u64, name: &str) {
        let Some(dir) = self.superblock.find(self.nodes.node(dir)) else {
            return;
        };
        let _locked = dir.lock.write().await;
        if let Some(dentry) = dir.child(name)
            && (dentry.inode.is_some() || self.invalidates_negative_entries)
        {
            trace::event("invalidated name", format_args!("{name} in {}", dir.node));
            dir.expire();
            dir.detach(name, &dentry);
            dentry.set_validity(Duration::ZERO);
        }
    }

    /// The first part of `fuse_reverse_inval_inode`.
    fn expire_inode(&self, ino: u64) -> Option<Arc<Inode>> {
        let inode = self.superblock.find(self.nodes.node(ino));
        tracing::debug!(ino, is_cached = inode.is_some(), "invalidated inode");
        inode.inspect(|inode| {
            inode.modify(|_| {});
            inode.expire();
        })
    }

    /// `fuse_reverse_inval_inode`: waits for the calls that have locked a page. No bytes stand for the rest of the file.
    async fn invalidate_inode(&self, ino: u64, mut bytes: Range<u64>) {
        if bytes.is_empty() {
            bytes.end = u64::MAX;
        }
        if let Some(inode) = self.expire_inode(ino) {
            inode.pages.invalidate(bytes).await;
        }
    }

    async fn invalidate_group(self, group: Vec<Stale>) {
        for stale in group {
            match stale {
                Stale::Name { dir, name } => {
                    let name = String::from_utf8_lossy(&name);
                    self.invalidate_name(dir, &name).await;
                }
                Stale::Inode(ino) => self.invalidate_inode(ino, ALL_BYTES).await,
                Stale::Bytes(ino, bytes) => self.invalidate_inode(ino, bytes).await,
            }
        }
    }

    /// Blocks the thread of the mount until the kernel has done all jobs, which run concurrently.
    fn run(&self, jobs: impl IntoIterator<Item: Future<Output = ()> + Send + 'static>) {
        preemption::point();
        let (sender, finished) = mpsc::channel();
        for job in jobs {
            let sender = sender.clone();
            self.superblock.runtime.spawn(async move {
                job.await;
                sender.send(())
            });
        }
        drop(sender);
        while finished.recv().is_ok() {}
    }
}

impl KernelCache for Receiver {
    fn invalidate(&self, stale: Vec<Vec<Stale>>) {
        let groups = stale.into_iter();
        self.run(groups.map(|group| self.clone().invalidate_group(group)));
    }

    fn store_pages(&self, ino: u64, content: &[u8]) {
        let (inode, content) = (self.superblock.find(self.nodes.node(ino)), content.to_vec());
        self.run(inode.map(|inode| async move { inode.store(&content).await }));
    }

    fn raise_size(&self, ino: u64, size: u64) {
        let inode = self.superblock.find(self.nodes.node(ino));
        tracing::debug!(ino, size, "raised size");
        self.run(inode.map(|inode| async move { inode.store_unreadable_byte(size).await }));
    }

    fn invalidate_attributes(&self, ino: u64) -> bool {
        preemption::point();
        self.expire_inode(ino).is_some()
    }

    fn invalidate_all_names(&self) -> bool {
        preemption::point();
        if self.has_epochs {
            tracing::debug!("invalidated all names");
            self.superblock.begin_epoch();
        }
        self.has_epochs
    }

    fn prune(&self, inodes: &[u64]) {
        self.superblock
            .prune(|node| inodes.iter().any(|ino| self.nodes.node(*ino) == node));
    }

    fn invalidates_negative_entries(&self) -> bool {
        self.invalidates_negative_entries
    }
}
