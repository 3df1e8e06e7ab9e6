//! Snapshots checked against a model: their content, the blocks that they retain, and their diffs.

mod checks;
mod diff_cost;
mod lifecycle;
mod model;
mod oracle;
