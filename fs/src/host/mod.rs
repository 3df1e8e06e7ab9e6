//! Facts about this machine: calling processes, mount tables and the clock of leases.

pub mod boot_clock;
pub mod inner_mounts;
pub mod processes;
