//! Operations on usage, quotas and reservations.

pub(crate) mod owner_usage;
pub(crate) mod reserve_upload;
pub(crate) mod set_property;
pub(crate) mod stat_fs;
pub(crate) mod usage;
