//! The long tests of [`crate::snapshots`].

pub(crate) mod ageing;
mod changes;
mod diff_cost;
mod lifecycle;
mod undelete;
