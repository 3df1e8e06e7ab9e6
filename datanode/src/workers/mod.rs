//! Periodic work on the disks and on the connections to peers.

mod disk_balancer;
mod footprint;
mod prober;
mod scanner;
mod sweep;
mod volume_monitor;

pub(crate) use self::disk_balancer::DiskBalancer;
pub(crate) use self::footprint::{FootprintMeter, Part};
pub(crate) use self::prober::Prober;
pub(crate) use self::scanner::Scanner;
pub(crate) use self::sweep::Sweeper;
pub(crate) use self::volume_monitor::VolumeMonitor;
