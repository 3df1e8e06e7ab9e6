//! The content of live files: reads, writes, flushes and commits.

pub(crate) mod background;
pub(crate) mod commit;
pub(crate) mod flush;
mod merge;
pub(crate) mod neighbours;
pub(crate) mod publish;
pub(crate) mod ranges;
pub(crate) mod read;
pub(crate) mod reservations;
pub(crate) mod write;
pub(crate) mod write_through;
