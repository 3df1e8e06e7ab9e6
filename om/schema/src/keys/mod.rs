//! The keys of the tables, and the selections that scans use.

pub(crate) mod binary;
pub(crate) mod decimal;
pub(crate) mod drafts;
pub(crate) mod former_directories;
pub(crate) mod journal;
pub(crate) mod kept_files;
pub(crate) mod named;
mod part;
#[cfg(test)]
mod tests;
