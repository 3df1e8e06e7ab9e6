//! FUSE INIT: negotiates capabilities and limits with the kernel.

use std::io;

use fuser::{InitFlags, KernelConfig};
use prost::Message;

use crate::fuse::{locks, old_kernel};
use crate::kernel::page_size;
use crate::vfs::Vfs;

/// Maximum number of pages in a request. Each buffer of a `writev` takes at least one, whatever their size, so fewer would split
/// a short append.
const MAX_PAGES: usize = 256;
/// Maximum number of outstanding background requests (read-ahead, releases).
pub(super) const MAX_BACKGROUND: u16 = 1024;
/// With this many, the kernel reads ahead only where a thread waits.
const CONGESTION_THRESHOLD: u16 = 48;

/// `FUSE_INIT`, and the length of that request with its header.
const INIT_OPCODE: u32 = 26;
const INIT_BYTES: u32 = 104;

/// The record of the kernel's INIT, which it sends only to the first server. A later release that asks for a further
/// capability must record here whether the first server has done so.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Protocol {
    #[prost(uint32, tag = "1")]
    major: u32,
    #[prost(uint32, tag = "2")]
    minor: u32,
    /// Those that the kernel offers.
    #[prost(uint64, tag = "3")]
    capabilities: u64,
    /// The last server has answered all requests that it has read.
    #[prost(bool, tag = "4")]
    pub(super) is_drained: bool,
    /// If not empty: it has answered all but these requests, which wait for locks.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub(super) lock_waiters: Vec<Vec<u8>>,
}

impl Protocol {
    pub(super) fn of(config: &KernelConfig) -> Self {
        let version = config.kernel_abi();
        Self {
            major: version.0,
            minor: version.1,
            capabilities: old_kernel::usable_capabilities(config).bits(),
            ..Self::default()
        }
    }

    /// Whether the kernel can send the requests of a dead server again, as since Linux 6.9.
    pub(crate) fn has_resend(&self) -> bool {
        self.capabilities & InitFlags::FUSE_HAS_RESEND.bits() != 0
    }

    /// Whether the next server gets each request that has no reply yet.
    pub(crate) fn loses_no_request(&self) -> bool {
        self.has_resend() || self.is_drained || !self.lock_waiters.is_empty()
    }

    /// Returns the INIT request.
    pub(super) fn request(&self) -> Vec<u8> {
        let flags = self.capabilities | InitFlags::FUSE_INIT_EXT.bits();
        // `fuse_init_in`
        let body = [
            self.major,
            self.minor,
            max_write() as u32,
            flags as u32,
            (flags >> 32) as u32,
        ];
        request(INIT_OPCODE, INIT_BYTES, &body)
    }
}

/// Returns a request of `length` bytes: a `fuse_in_header` with the id 2, and `body`. All other fields are 0.
pub(super) fn request(opcode: u32, length: u32, body: &[u32]) -> Vec<u8> {
    let mut request = [length, opcode].map(u32::to_ne_bytes).concat();
    request.extend(2u64.to_ne_bytes());
    request.resize(40, 0);
    request.extend(body.iter().flat_map(|it| it.to_ne_bytes()));
    request.resize(length as usize, 0);
    request
}

/// Returns the maximum size of a write request, in bytes. fuser derives the limit of pages from it.
pub(crate) fn max_write() -> usize {
    MAX_PAGES * page_size()
}

/// Returns false if the kernel lacks the capability.
fn enable(config: &mut KernelConfig, flag: InitFlags) -> bool {
    old_kernel::usable_capabilities(config).contains(flag) && config.add_capabilities(flag).is_ok()
}

/// Fails if the kernel lacks file locks or rejects a limit. All other capabilities are optional.
pub(super) fn negotiate(vfs: &Vfs, config: &mut KernelConfig) -> io::Result<()> {
    // It changes the layout of SETXATTR, and the first server of this connection may be one that has not asked for it.
    config.remove_capabilities(InitFlags::FUSE_SETXATTR_EXT);
    let wanted = [
        InitFlags::FUSE_PARALLEL_DIROPS,
        InitFlags::FUSE_ASYNC_DIO,
        InitFlags::FUSE_EXPORT_SUPPORT,
        InitFlags::FUSE_POSIX_ACL,
        // A default ACL overrides the umask.
        InitFlags::FUSE_DONT_MASK,
        InitFlags::FUSE_HANDLE_KILLPRIV_V2,
        InitFlags::FUSE_DO_READDIRPLUS,
        InitFlags::FUSE_READDIRPLUS_AUTO,
        InitFlags::FUSE_CACHE_SYMLINKS,
        InitFlags::FUSE_HAS_SYNCFS,
    ];
    // With the first, the kernel would check permissions. With the others, it would cache the names of a listing.
    let by_kernel = InitFlags::FUSE_POSIX_ACL
        | InitFlags::FUSE_DO_READDIRPLUS
        | InitFlags::FUSE_READDIRPLUS_AUTO;
    for flag in wanted
        .into_iter()
        .filter(|flag| !(vfs.asks_om() && by_kernel.contains(*flag)))
    {
        if !enable(config, flag) {
            tracing::info!(?flag, "the kernel lacks an optional FUSE capability");
        }
    }
    locks::enable(config)?;
    vfs.set_direct_mmap(enable(config, InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP));
    let sizes = [
        config.set_max_write(max_write() as u32).is_ok(),
        config.set_max_background(MAX_BACKGROUND).is_ok(),
        config
            .set_congestion_threshold(CONGESTION_THRESHOLD)
            .is_ok(),
    ];
    if sizes.contains(&false) {
        return Err(io::Error::from_raw_os_error(nix::libc::EINVAL));
    }
    Ok(())
}
