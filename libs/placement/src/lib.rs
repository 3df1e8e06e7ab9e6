//! Where copies and stripes go, and how much fits (docs/design/repair.md). Everything here is pure.
//!
//! A [`Map`] has the zones, racks, machines and disks of a cluster. It yields a [`Rule`] for each redundancy, which limits
//! the *holders* of a container in each failure domain. A [`Placer`] draws the holders of new containers under that rule,
//! and [`balance`] moves old ones.

pub mod balance;
mod map;
mod place;
mod placer;
mod rule;
mod supply;
#[cfg(test)]
mod tests;

pub use map::{Datanode, Map, Node, Usable};
pub use place::{Level, Location, Place};
pub use placer::Placer;
pub use rule::{Rule, Rules};
