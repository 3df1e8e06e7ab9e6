//! The arguments and options that several commands share.

pub(crate) mod address;
pub(crate) mod replication;
pub(crate) mod single_dash;
pub(crate) mod time;
pub(crate) mod usage;
