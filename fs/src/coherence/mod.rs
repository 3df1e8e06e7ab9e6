//! Reacts to other clients: renews the leases, and carries out the OM's revocations and recalls.

pub mod renewal;
pub mod revoke;
