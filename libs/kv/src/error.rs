//! Database errors.

use std::path::PathBuf;

use crate::codec::CodecError;

/// A failed database operation.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    /// RocksDB returned an error.
    #[error("cannot {action} {}: {source}", path.display())]
    Engine {
        action: &'static str,
        path: PathBuf,
        source: rocksdb::Error,
    },
    /// The database is already open, in this process or another.
    #[error(
        "{} is in use by {}: stop that process or configure another directory",
        path.display(), holder.map_or("this process".to_owned(), |id| format!("process {id}"))
    )]
    InUse {
        path: PathBuf,
        /// Pid of the lock holder; `None` for this process.
        holder: Option<i32>,
    },
    /// A file operation outside RocksDB failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// A table that the database was not opened with.
    #[error("no table {table} in {}", path.display())]
    UnknownTable { table: String, path: PathBuf },
    /// A memory-only read missed the cache.
    #[error("not in memory")]
    NotInMemory,
    /// A row cannot be decoded.
    #[error("table {table} has a bad row: {source}")]
    Codec {
        table: &'static str,
        source: CodecError,
    },
}
