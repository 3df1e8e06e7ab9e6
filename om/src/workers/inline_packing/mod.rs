//! Inline packing: moves small writes from the OM's database to blocks, so that the database holds little file data.
//!
//! A commit with inline data adds its file to the [`queue`]. The leader's [`worker`] collects due files into a [`batch`],
//! writes the block, and proposes [`crate::ops::inode::pack_inline`]. The queue is `packingQueueTable`.

pub mod batch;
pub mod worker;
