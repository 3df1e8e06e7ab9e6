//! Operations on usage, quotas and reservations.

pub(crate) mod owner_usage;
mod reserve;
pub(crate) mod reserve_upload;
pub(crate) mod set_property;
pub(crate) mod stat_fs;
pub(crate) mod usage;
pub(crate) mod user;
