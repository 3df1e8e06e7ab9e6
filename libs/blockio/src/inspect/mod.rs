//! Queries about replicas, for diagnosis.

mod block;
mod container;

pub use block::{BlockReplica, block_replicas};
pub use container::ContainerReplica;
