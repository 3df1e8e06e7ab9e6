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

impl KvError {
    /// Whether RocksDB has found damaged data.
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Engine { source, .. } if source.kind() == rocksdb::ErrorKind::Corruption)
    }

    /// Whether the disk is full.
    pub fn is_storage_full(&self) -> bool {
        match self {
            // RocksDB reports the error number only as text.
            Self::Engine { source, .. } => source.as_ref().contains("No space left on device"),
            Self::Io { source, .. } => source.kind() == std::io::ErrorKind::StorageFull,
            _ => false,
        }
    }
}
