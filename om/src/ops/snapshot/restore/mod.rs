//! Jobs that make a live tree equal to a snapshot (docs/design/snapshots.md).
//!
//! Apply reads no checkpoint. The leader therefore [plans](plan) a bounded number of steps, and one command applies them
//! together with the job's new cursor.

mod advance;
mod attributes;
pub(crate) mod clone;
mod control;
pub(crate) mod job;
pub mod plan;
mod preview;
mod start;
mod steps;
