//! The inode numbers that mounts show.

/// The attribute in which a mount states its mask, in 8 bytes with the lowest first. That is not [`mask`] while the mount has
/// noticed an old copy of the OM, and the OM has not.
pub const MASK_XATTR: &str = "system.ozone.inode_mask";

/// The highest bit of object ids. The bits above it classify numbers, and stay.
const TOP_BIT: u32 = 45;

/// Returns the bits in which `st_ino` differs from the object id in an epoch of the OM. Epoch 0 has none.
pub fn mask(epoch: u64) -> u64 {
    // Fibonacci hashing puts the masks of close epochs far apart.
    let spread = epoch.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - TOP_BIT);
    u64::from(epoch != 0) << TOP_BIT | spread
}
