//! The inputs of an SCM: its options, settings, fellow members and directories.

pub(crate) mod members;
pub(crate) mod options;
pub(crate) mod settings;
pub(crate) mod storage_dirs;
