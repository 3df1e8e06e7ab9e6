//! The state of directory listings, for all trees.

pub mod cursor;
pub mod positions;
