//! The history checker: mounts, S3 and `ozone fs` run random operations on a few names while processes are stopped and
//! killed, and every history must be linearizable. docs/design/testing.md has the guarantees and the options.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod check;
mod long;
