//! The notifications with which a mount invalidates the kernel's caches.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use ozone_common::preemption;
use ozone_fs::{KernelCache, NodeIds, Stale};

use super::cache::Superblock;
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

    /// `fuse_reverse_inval_inode`.
    fn invalidate_inode(&self, ino: u64) -> bool {
        let inode = self.superblock.find(self.nodes.node(ino));
        tracing::debug!(ino, is_cached = inode.is_some(), "invalidated inode");
        if let Some(inode) = &inode {
            inode.modify(|_| {});
            inode.expire();
        }
        inode.is_some()
    }
}

impl KernelCache for Receiver {
    fn invalidate(&self, stale: Vec<Vec<Stale>>) {
        preemption::point();
        let (sender, finished) = mpsc::channel();
        for group in stale {
            let (receiver, sender) = (self.clone(), sender.clone());
            self.superblock.runtime.spawn(async move {
                for stale in group {
                    match stale {
                        Stale::Name { dir, name } => {
                            let name = String::from_utf8_lossy(&name);
                            receiver.invalidate_name(dir, &name).await;
                        }
                        Stale::Inode(ino) | Stale::Bytes(ino, _) => {
                            _ = receiver.invalidate_inode(ino)
                        }
                    }
                }
                sender.send(())
            });
        }
        drop(sender);
        while finished.recv().is_ok() {}
    }

    /// `fuse_notify_store`: without pages, only its effect on the size remains.
    fn store_pages(&self, ino: u64, content: &[u8]) {
        if let Some(inode) = self.superblock.find(self.nodes.node(ino))
            && inode.attr().size < content.len() as u64
        {
            inode.modify(|attr| attr.size = content.len() as u64);
        }
    }

    fn invalidate_attributes(&self, ino: u64) -> bool {
        preemption::point();
        self.invalidate_inode(ino)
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
