//! The content of live files: reads, writes, flushes and commits.

pub mod background;
pub mod commit;
pub mod flush;
pub mod neighbours;
pub mod read;
pub mod reservations;
pub mod write;
pub mod write_through;
