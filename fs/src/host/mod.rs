//! Facts about this machine: calling processes, inner mounts, the faults of its kernel and the clock of leases.

pub(crate) mod boot_clock;
pub(crate) mod caller;
pub(crate) mod inner_mounts;
pub(crate) mod kernel_faults;
pub(crate) mod processes;
