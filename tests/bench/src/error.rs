//! Errors that abort a benchmark.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub(crate) enum BenchError {
    #[error("cannot {operation} {}: {source}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The data read differs from the data written.
    #[error("{}: block {block} differs from the data written", path.display())]
    DataMismatch { path: PathBuf, block: u64 },
    /// A directory listing has the wrong number of entries.
    #[error("{}: listed {found} entries, expected {expected}", path.display())]
    EntryCount {
        path: PathBuf,
        found: usize,
        expected: usize,
    },
    #[error(
        "no crate sources found: run cargo fetch, or pass a directory of source trees with --sources"
    )]
    NoSources,
    #[error("no files in {}: pass a directory of source trees with --sources", .0.display())]
    NoFiles(PathBuf),
    #[error("the in-memory filesystem failed to mount: see the errors above")]
    Floor,
    /// An `ozone` command failed.
    #[error("ozone failed: {0}")]
    Command(String),
    #[error("S3 at {endpoint}: {problem}")]
    S3 { endpoint: String, problem: String },
    #[error("cannot create the cgroup {}: {source}: run as root, or pass --om-memory-mib 0", path.display())]
    Cgroup { path: PathBuf, source: io::Error },
    #[error("the OM does not answer: run again with KEEP_DATA=1, and read its log")]
    OmSilent,
    #[error(transparent)]
    Client(#[from] ozone_client::ClientError),
    /// A server or a tool failed.
    #[error("{name} {problem}")]
    Program { name: String, problem: String },
    #[error("the deployed benchmark creates network namespaces: run it as root")]
    NotRoot,
    #[error(
        "the deployed benchmark is incomplete: see the errors above; KEEP_DATA=1 keeps the logs"
    )]
    Incomplete,
    #[error("interrupted by {0}")]
    Interrupted(nix::sys::signal::Signal),
    #[error("cannot {0}: {1}")]
    System(&'static str, io::Error),
    #[error("{}: {line:?} is not a line that --save writes", path.display())]
    SavedFigure { path: PathBuf, line: String },
    #[error(
        "only {limited} of at least {expected} bytes have passed the limited disks, so the rate is invalid"
    )]
    BypassedDisks { limited: u64, expected: u64 },
    #[error("a worker panicked")]
    Panicked,
    #[error(transparent)]
    Proc(#[from] procfs::ProcError),
    #[error(transparent)]
    Raft(#[from] ozone_raft::RaftError),
}

pub(crate) type Result<T, E = BenchError> = std::result::Result<T, E>;

/// Returns a closure that adds the operation and path to an I/O error.
pub(crate) fn io_error(
    operation: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> BenchError {
    move |source| BenchError::Io {
        operation,
        path: path.to_owned(),
        source,
    }
}

/// Returns a closure that adds the operation to the error of a system call that has no path.
pub(crate) fn system_error<E: Into<io::Error>>(
    operation: &'static str,
) -> impl FnOnce(E) -> BenchError {
    move |source| BenchError::System(operation, source.into())
}
