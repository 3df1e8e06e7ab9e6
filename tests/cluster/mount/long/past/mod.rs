//! The long tests of [`crate::past`].

mod backups;
