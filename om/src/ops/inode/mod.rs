//! Operations of the filesystem interface, which names a file by its location and object id.

pub mod batch;
pub mod commit;
pub mod create;
pub(crate) mod get_attr;
pub(crate) mod get_extents;
pub(crate) mod incremental_truncate;
pub mod link;
pub(crate) mod lookup;
pub mod pack_inline;
pub mod purge;
pub(crate) mod read_dir;
pub mod rename;
pub mod set_attr;
pub(crate) mod tmpfile;
pub mod unlink;
