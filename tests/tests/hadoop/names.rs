//! Namespace operations.
