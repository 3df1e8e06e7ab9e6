//! The long tests of [`crate::signatures`].

mod hardening;
