//! A switch for tests, which limits a mount to the FUSE features of Linux 5.14, the kernel of Enterprise Linux 9.
//!
//! Each use of a later request or notification must check [`is_imitated`]. The running kernel's own caching and locking stay.

use std::sync::LazyLock;

use fuser::{InitFlags, KernelConfig};

const SWITCH_ENV: &str = "OZONE_TEST_LINUX_5_14";
/// The last capability of protocol 7.34 is bit 29, `FUSE_SETXATTR_EXT`.
const CAPABILITIES: InitFlags = InitFlags::from_bits_retain((1 << 30) - 1);

static IS_IMITATED: LazyLock<bool> = LazyLock::new(|| std::env::var_os(SWITCH_ENV).is_some());

/// Whether the switch is on. The mount then answers a later request with ENOSYS, and the kernel falls back as if it lacked it.
pub(super) fn is_imitated() -> bool {
    *IS_IMITATED
}

/// Returns the offered capabilities that the mount may use.
pub(super) fn usable_capabilities(config: &KernelConfig) -> InitFlags {
    match is_imitated() {
        true => config.capabilities() & CAPABILITIES,
        false => config.capabilities(),
    }
}
