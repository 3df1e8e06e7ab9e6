//! A real SCM process with simulated datanodes. `make bench-scm` runs the measurement.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod long;
