//! The kernel's caches of names, attributes and pages: their validity, and their invalidation.

pub mod eviction;
pub mod invalidator;
pub mod overlay;
