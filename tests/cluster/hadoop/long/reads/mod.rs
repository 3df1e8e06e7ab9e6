//! The long tests of [`crate::reads`].

mod striped;
