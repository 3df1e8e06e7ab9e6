//! Snapshots checked against a model: their content, the blocks that they retain, and their diffs.

pub(crate) mod ageing;
pub(crate) mod changes;
mod checks;
mod diff_cost;
mod lifecycle;
pub(crate) mod model;
pub(crate) mod oracle;
mod protection;
