//! Backups of the metadata of an OM or SCM (docs/design/raft.md).
//!
//! A [`Repository`] is a directory or a prefix in an S3 store. It holds a [`Series`] for each member, which only that
//! member writes. [`Backups`] takes the backups of a running member, and [`Restore`] puts one back into a stopped one.

mod cipher;
mod copies;
mod epoch_request;
mod error;
mod member;
mod repository;
mod restore;
mod series;
mod service;
mod source;
mod store;

pub use epoch_request::EpochRequest;
pub use error::{BackupError, Result};
pub use member::{Backups, Member, Schedule, State};
pub use repository::{Location, Repository};
pub use restore::Restore;
pub use series::{Backup, Inspection, Series};
pub use service::{Admission, serve};
pub use source::ServerDirs;
