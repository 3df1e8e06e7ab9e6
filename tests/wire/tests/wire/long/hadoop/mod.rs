//! The long tests of [`crate::hadoop`].

mod om;
