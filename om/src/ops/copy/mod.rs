//! Copies that share the extents of their source (docs/design/metadata.md). Only inline data is stored again.
//!
//! Invariant: a command shares only ranges that a live file or an existing snapshot needs when the command is applied.
//! No such range has been freed.

mod concat;
pub(crate) mod key;
mod key_page;
pub(crate) mod page;
mod patch;
mod range;
pub(crate) mod rename;
mod snapshot;
