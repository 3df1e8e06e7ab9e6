//! Operations that inspect and maintain the OM service.

pub(crate) mod checksum;
pub(crate) mod clients;
pub mod fsck;
pub(crate) mod leaked_blocks_delete;
mod lost_files;
pub(crate) mod members;
pub(crate) mod open_files_list;
pub(crate) mod revocations;
pub(crate) mod secret_key;
