//! Snapshots checked against a model: their content, the blocks that they retain, and their diffs.

pub(crate) mod ageing;
mod changes;
mod checks;
mod diff_cost;
mod lifecycle;
mod model;
mod oracle;
mod protection;
mod undelete;
