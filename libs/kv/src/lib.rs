//! Ordered tables on disk. Only this crate depends on RocksDB.
//!
//! A [`Db`] is a set of named tables (column families). Rows are read through a [`ReadView`]: the live database, a
//! [`Snapshot`] of it, a checkpoint opened read-only, or an [`Overlay`] that shows changes before they are written. A
//! [`Batch`] changes rows atomically. [`Table`] adds key and value types, and reads from any [`RowSource`].
//!
//! All functions block; async code goes through [`blocking`].

mod batch;
mod blocking;
mod codec;
mod corruption;
mod db;
mod derived;
mod error;
mod keys;
mod lock;
mod options;
mod overlay;
mod range;
mod read_cache;
mod row_cache;
mod source;
mod swap;
mod table;
#[cfg(test)]
mod tests;
mod view;

pub use batch::{Batch, Op, WriteTarget};
pub use blocking::{BlockingError, blocking};
pub use codec::{CodecError, EncodeKey, Encoded, KeyCodec, Projection, Raw, ValueCodec};
pub use corruption::CorruptionAlarm;
pub use db::{Db, ExtractError, Extraction, Selection, Snapshot, Verifier};
pub use derived::{Derived, Recording};
pub use error::KvError;
pub use keys::Keys;
pub use lock::check_unused;
pub use options::{BlockCache, DbOptions, TableKind, TableSpec};
pub use overlay::Overlay;
pub use ozone_common::machine::Machine;
pub use range::{KeyRange, key_after, prefix_end};
pub use read_cache::ReadCache;
pub use row_cache::{Generation, RowCache};
pub use source::RowSource;
pub use swap::{discard_previous, finish_swap, swap_in};
pub use table::Table;
pub use view::{ReadView, Row};
