//! The calls on an open file: read, write, fsync and close.

pub mod fallocate;
