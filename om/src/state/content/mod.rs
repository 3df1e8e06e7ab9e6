//! The content of files: extent maps, block references, ETags and fencing.

pub mod block_refs;
pub mod block_usage;
pub mod conversion;
pub mod etag;
pub mod extents;
pub(crate) mod fencing;
pub mod file_map;
pub(crate) mod fragmented_files;
pub(crate) mod lost_files;
pub mod missing_copies;
pub mod move_journal;
pub mod packing_queue;
pub(crate) mod relocation;
pub mod resurvey;
pub(crate) mod write_lease;
