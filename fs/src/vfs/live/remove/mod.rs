//! The calls that remove a name: unlink, rmdir and rename.

pub mod rename;
pub mod unlink;
