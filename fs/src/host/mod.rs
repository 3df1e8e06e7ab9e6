//! Facts about this machine: calling processes, mount tables and the clock of leases.

pub(crate) mod boot_clock;
pub(crate) mod caller;
pub(crate) mod inner_mounts;
pub(crate) mod mount_table;
pub(crate) mod processes;
