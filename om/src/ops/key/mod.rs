//! Operations of the object interface, which names a file by its key.

pub mod commit;
pub mod create;
pub mod delete;
pub(crate) mod delete_many;
pub(crate) mod file;
pub(crate) mod list;
pub mod put;
pub(crate) mod read;
pub mod rename;
mod rename_prefix;
pub mod tags;
pub(crate) mod writers;
