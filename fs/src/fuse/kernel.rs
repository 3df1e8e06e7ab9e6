//! FUSE notifications that invalidate or populate the kernel's caches.

use std::fs::File;
use std::io::{self, IoSlice, Write};
use std::os::fd::AsRawFd;
use std::sync::Arc;

use fuser::{INodeNo, Notifier};
use nix::libc;

use crate::fuse::notify_threads::NotifyThreads;
use crate::fuse::old_kernel;
use crate::host::inner_mounts;
use crate::host::kernel_faults::Release;
use crate::kernel::{KernelCache, NodeIds, Stale};

/// `FUSE_NOTIFY_INVAL_INODE` of the kernel's fuse.h.
const INVAL_INODE: i32 = 2;
/// `FUSE_NOTIFY_INVAL_ENTRY`.
const INVAL_ENTRY: i32 = 3;
/// `FUSE_NOTIFY_STORE`.
const STORE: i32 = 4;
/// `FUSE_NOTIFY_RESEND`, since Linux 6.9.
const RESEND: i32 = 7;
/// `FUSE_NOTIFY_PRUNE`, since Linux 6.18, and the number of inodes in one message.
const PRUNE: i32 = 9;
const PRUNE_BATCH: usize = 512;
/// Size of `fuse_out_header`: length, notification code, and a request id of 0.
const HEADER_SIZE: usize = 16;

/// The kernel's caches of one mount.
#[derive(Clone)]
pub(crate) struct Kernel {
    notifier: Notifier,
    nodes: NodeIds,
    notify_threads: Arc<NotifyThreads>,
    /// `major:minor` of the mount.
    device: Option<String>,
    invalidates_negative_entries: bool,
}

impl Kernel {
    /// Blocks.
    pub(crate) fn new(
        notifier: Notifier,
        notify_threads: NotifyThreads,
        device: Option<String>,
        nodes: NodeIds,
    ) -> Self {
        Self {
            notifier,
            nodes,
            notify_threads: Arc::new(notify_threads),
            device,
            invalidates_negative_entries: !Release::running().keeps_negative_entries(),
        }
    }

    /// Returns the same caches under the node ids of another epoch.
    pub(crate) fn with_nodes(&self, nodes: NodeIds) -> Self {
        Self {
            nodes,
            ..self.clone()
        }
    }
}

impl KernelCache for Kernel {
    fn invalidate(&self, stale: Vec<Vec<Stale>>) {
        let nodes = self.nodes;
        let jobs = stale.into_iter().map(|group| {
            move |device: &File| {
                // A failure does not stop the group.
                group
                    .iter()
                    .filter_map(|stale| send_invalidation(device, nodes, stale).err())
                    .collect::<Vec<_>>()
            }
        });
        for error in self.notify_threads.run_all(jobs).into_iter().flatten() {
            tracing::debug!(%error, "cannot invalidate the kernel's cache");
        }
    }

    fn invalidate_attributes(&self, ino: u64) -> bool {
        // A negative offset leaves the pages. The notifier would hide ENOENT.
        let message = [
            self.nodes.node(ino).to_ne_bytes(),
            (-1i64).to_ne_bytes(),
            [0; 8],
        ];
        send(
            self.notify_threads.shared_device(),
            INVAL_INODE,
            &[message.as_flattened()],
        )
        .is_ok()
    }

    fn invalidate_all_names(&self) -> bool {
        let safe = self
            .device
            .as_ref()
            .is_some_and(|device| !inner_mounts::exist(device));
        // Linux before 6.16 refuses it.
        safe && !old_kernel::is_imitated() && self.notifier.inc_epoch().is_ok()
    }

    fn prune(&self, inodes: &[u64]) {
        if old_kernel::is_imitated() {
            return;
        }
        for batch in inodes.chunks(PRUNE_BATCH) {
            let count = (batch.len() as u32).to_ne_bytes();
            let nodes: Vec<u8> = batch
                .iter()
                .flat_map(|ino| self.nodes.node(*ino).to_ne_bytes())
                .collect();
            let device = self.notify_threads.shared_device();
            if let Err(error) = send(device, PRUNE, &[&count, &[0; 12], &nodes]) {
                tracing::debug!(%error, "the kernel keeps its inodes until it needs the memory");
                return;
            }
        }
    }

    fn invalidates_negative_entries(&self) -> bool {
        self.invalidates_negative_entries
    }

    fn raise_size(&self, ino: u64, size: u64) {
        let node = self.nodes.node(ino);
        let job = move |device: &File| store_unreadable_byte(device, node, size.saturating_sub(1));
        for error in self.notify_threads.run_all([job]) {
            if !matches!(error.raw_os_error(), Some(libc::EFAULT | libc::ENOENT)) {
                tracing::debug!(%error, "cannot raise the kernel's size of a file");
            }
        }
    }

    fn store_pages(&self, ino: u64, content: &[u8]) {
        if let Err(error) = self
            .notifier
            .store(INodeNo(self.nodes.node(ino)), 0, content)
        {
            tracing::debug!(%error, "cannot store a file in the page cache");
        }
    }
}

/// Drops the pages of `files` without a server. Blocks while one of those pages waits for a server.
pub(crate) fn drop_pages(
    device: &File,
    nodes: NodeIds,
    files: impl IntoIterator<Item = u64>,
) -> io::Result<()> {
    let job = |ino| move |device: &File| send_invalidation(device, nodes, &Stale::Inode(ino));
    let outcomes = NotifyThreads::start(device)?.run_all(files.into_iter().map(job));
    outcomes.into_iter().collect()
}

/// Has the kernel repeat the requests that were read and have no reply. Their reader must be dead.
pub(super) fn request_resend(device: &File) -> io::Result<()> {
    send(device, RESEND, &[])
}

/// Sends one invalidation. ENOENT counts as success: the kernel has nothing cached.
fn send_invalidation(device: &File, nodes: NodeIds, stale: &Stale) -> io::Result<()> {
    let result = match stale {
        Stale::Name { dir, name } => {
            let length = u32::try_from(name.len()).map_err(io::Error::other)?;
            let entry = [
                &nodes.node(*dir).to_ne_bytes()[..],
                &length.to_ne_bytes(),
                &[0; 4],
            ]
            .concat();
            send(device, INVAL_ENTRY, &[&entry, name, &[0]])
        }
        // Offset 0 and length 0 mean all pages.
        Stale::Inode(ino) => send(device, INVAL_INODE, &[&range(nodes.node(*ino), 0, 0)]),
        Stale::Bytes(ino, bytes) => {
            let length = bytes.end.saturating_sub(bytes.start);
            send(
                device,
                INVAL_INODE,
                &[&range(nodes.node(*ino), bytes.start, length)],
            )
        }
    };
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn range(ino: u64, start: u64, length: u64) -> [u8; 24] {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let mut message = [0; 24];
    message[..8].copy_from_slice(&ino.to_ne_bytes());
    message[8..16].copy_from_slice(&signed(start).to_ne_bytes());
    message[16..].copy_from_slice(&signed(length).to_ne_bytes());
    message
}

/// Sends a store of one byte from the null address. The kernel raises its size of the file, and then fails with EFAULT.
///
/// An empty store leaves the size, and a real byte could overwrite a newer one in the page cache. See
/// tests/upstream/fuse-discards-a-new-size.sh.
fn store_unreadable_byte(device: &File, node: u64, offset: u64) -> io::Error {
    // `fuse_notify_store_out`: node id, offset, length and padding.
    let mut store = [0; 24];
    store[..8].copy_from_slice(&node.to_ne_bytes());
    store[8..16].copy_from_slice(&offset.to_ne_bytes());
    store[16..20].copy_from_slice(&1u32.to_ne_bytes());
    let header = header(STORE, (HEADER_SIZE + store.len() + 1) as u32);
    let parts = [
        (header.as_ptr(), header.len()),
        (store.as_ptr(), store.len()),
        (std::ptr::null(), 1),
    ]
    .map(|(start, iov_len)| libc::iovec {
        iov_base: start.cast_mut().cast(),
        iov_len,
    });
    // SAFETY: `parts` has three elements. The kernel only reads the memory that they name, and checks each address.
    #[allow(unsafe_code)]
    let _ = unsafe { libc::writev(device.as_raw_fd(), parts.as_ptr(), 3) };
    io::Error::last_os_error()
}

fn header(code: i32, length: u32) -> [u8; HEADER_SIZE] {
    let mut header = [0; HEADER_SIZE];
    header[..4].copy_from_slice(&length.to_ne_bytes());
    header[4..8].copy_from_slice(&code.to_ne_bytes());
    header
}

/// Writes one notification. The kernel never accepts a partial message.
fn send(mut device: &File, code: i32, parts: &[&[u8]]) -> io::Result<()> {
    let length = HEADER_SIZE + parts.iter().map(|part| part.len()).sum::<usize>();
    let header = header(code, u32::try_from(length).map_err(io::Error::other)?);
    let slices: Vec<_> = std::iter::once(&header[..])
        .chain(parts.iter().copied())
        .map(IoSlice::new)
        .collect();
    device.write_vectored(&slices).map(drop)
}
