//! The content of files: extent maps, block references, ETags and fencing.

pub mod block_refs;
pub mod block_usage;
pub mod conversion;
pub mod etag;
pub mod extents;
pub mod fencing;
pub mod file_map;
pub mod fragmented_files;
pub mod lost_files;
pub mod missing_copies;
pub mod move_log;
pub mod packing_queue;
pub mod relocation;
pub mod resurvey;
pub mod write_lease;
