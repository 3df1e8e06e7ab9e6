//! Reacts to other clients: renews the leases, and carries out the OM's revocations and recalls.

pub(crate) mod orphans;
pub(crate) mod page_lease;
pub(crate) mod recalls;
pub(crate) mod renewal;
pub(crate) mod returns;
pub(crate) mod revoke;
pub(crate) mod stalls;
