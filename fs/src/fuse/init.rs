//! FUSE INIT: negotiates capabilities and limits with the kernel.

use std::io;

use fuser::{InitFlags, KernelConfig};

use crate::fuse::locks;
use crate::vfs::Vfs;

/// Maximum size of a write request, in bytes.
const MAX_WRITE: u32 = 1 << 20;
/// Maximum number of outstanding background requests (read-ahead, releases).
pub(super) const MAX_BACKGROUND: u16 = 1024;
/// With this many, the kernel reads ahead only where a thread waits.
const CONGESTION_THRESHOLD: u16 = 48;

/// Fails if the kernel lacks file locks or rejects a limit. All other capabilities are optional.
pub(super) fn negotiate(vfs: &Vfs, config: &mut KernelConfig) -> io::Result<()> {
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
    ];
    // With the first, the kernel would check permissions. With the others, it would cache the names of a listing.
    let by_kernel = InitFlags::FUSE_POSIX_ACL
        | InitFlags::FUSE_DO_READDIRPLUS
        | InitFlags::FUSE_READDIRPLUS_AUTO;
    for flag in wanted
        .into_iter()
        .filter(|flag| !(vfs.asks_om() && by_kernel.contains(*flag)))
    {
        if config.add_capabilities(flag).is_err() {
            tracing::info!(?flag, "the kernel lacks an optional FUSE capability");
        }
    }
    locks::enable(config)?;
    let direct_mmap = config.add_capabilities(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);
    vfs.set_direct_mmap(direct_mmap.is_ok());
    let sizes = [
        config.set_max_write(MAX_WRITE).is_ok(),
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
