//! The long tests of [`crate::journal`].

mod replay;
mod trees;
