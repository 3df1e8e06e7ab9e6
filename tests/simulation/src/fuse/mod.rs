//! A model of Linux's VFS and FUSE driver. It turns system calls into the messages of `/dev/fuse`, and caches names,
//! attributes and pages. Comments name the functions of Linux that a rule comes from.

mod cache;
mod connection;
mod files;
mod messages;
mod names;
mod notifications;
mod pages;
mod walk;

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_fs::{KernelCache, NodeIds};

pub(crate) use self::cache::Inode;
use self::cache::Superblock;
pub(crate) use self::files::{File, Range};
pub(crate) use self::messages::Attr;
use self::messages::Request;
use crate::kernel;

pub(crate) type Result<T> = std::result::Result<T, Errno>;

/// Above `PID_MAX_LIMIT`, so that a mount finds no such thread in the real `/proc`.
const FIRST_THREAD: u32 = 5_000_000;

/// The kernel's side of one mount.
#[derive(Clone)]
pub(crate) struct Driver {
    superblock: Arc<Superblock>,
    root: Arc<Inode>,
}

/// A process with one thread. Its methods are system calls.
#[derive(Clone)]
pub(crate) struct Thread {
    id: u32,
    superblock: Arc<Superblock>,
    working_dir: Arc<Inode>,
}

impl Driver {
    pub(crate) fn new() -> Self {
        let (superblock, root) = Superblock::new();
        Self { superblock, root }
    }

    pub(crate) fn open_device(&self) -> OwnedFd {
        kernel::open_device(self.superblock.connection.clone())
    }

    pub(crate) fn caches(&self, nodes: NodeIds) -> Arc<dyn KernelCache> {
        Arc::new(notifications::Receiver::new(&self.superblock, nodes))
    }

    /// Waits until the mount serves the device.
    pub(crate) async fn init(&self) -> Result<()> {
        self.thread(0)
            .call(&self.root, Request::Init)
            .await
            .map(drop)
    }

    /// Ends the connection. All calls then fail with `ENOTCONN`.
    pub(crate) fn disconnect(&self) {
        self.superblock.connection.abort();
    }

    /// Follows the death of a server whose guard keeps the connection. The next one needs an [`init`](Self::init), and then
    /// gets the unanswered requests. Returns their count.
    pub(crate) fn resend(&self) -> usize {
        self.superblock.connection.resend()
    }

    /// Frees the unused names and inodes, as a shortage of memory does.
    pub(crate) fn drop_caches(&self) {
        self.superblock.prune(|_| true);
    }

    /// The times in which the mount had leases, as its replies show, in their order.
    pub(crate) fn leases(&self) -> Vec<std::ops::Range<Duration>> {
        self.superblock.leases.lock().clone()
    }

    /// Returns a thread that works in the root of the mount.
    pub(crate) fn thread(&self, number: usize) -> Thread {
        Thread {
            id: FIRST_THREAD + number as u32,
            superblock: self.superblock.clone(),
            working_dir: self.root.clone(),
        }
    }
}

impl Thread {
    async fn call(&self, inode: &Inode, request: Request<'_>) -> Result<Bytes> {
        self.superblock
            .connection
            .call(self.id, inode.node, request)
            .await
    }
}
