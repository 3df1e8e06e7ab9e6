//! Facts about this machine: calling processes, inner mounts and the clock of leases.

pub(crate) mod boot_clock;
pub(crate) mod caller;
pub(crate) mod inner_mounts;
pub(crate) mod processes;
