//! The journal of each bucket: its changes of names, rights and finished content (docs/design/metadata.md).
//!
//! Nothing else in the OM depends on its rows, so they can be trimmed at any time.

mod bounds;
pub mod former;
mod head;
mod read;
pub mod tree;
mod write;

pub use self::bounds::{Due, configure, due, forget, is_on, is_recording, trim};
pub use self::read::{Page, end, read, seek};
pub use self::write::{
    Rights, record, record_at, record_bucket_rights, record_exchange, record_finished,
    record_removed_directory, record_rename, record_upload, record_write,
};
