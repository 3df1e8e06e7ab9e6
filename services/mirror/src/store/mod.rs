//! Mirrors in S3 stores, their restore, and the import of ordinary objects (docs/design/snapshots.md).

mod collect;
mod connection;
mod format;
mod head;
mod import;
mod index;
mod packs;
mod restore;
mod resync;
mod retention;
mod sender;
mod survey;
mod target;

pub use self::import::ImportOptions;
pub(crate) use self::import::import;
pub(crate) use self::restore::restore;
pub(crate) use self::survey::verify;
pub use self::target::StoreOptions;
pub(crate) use self::target::{open, state};

/// Small requests that run at a time.
const REQUESTS: usize = 16;
