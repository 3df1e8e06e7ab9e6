//! The reads for `ozone admin fsck` (docs/adr/0020). Each is bounded and leaves no state in the OM, so a check continues
//! at the next leader.

pub(crate) mod blocks;
pub(crate) mod extents;
mod page;
mod scope;
