//! Block allocation. It needs Raft only to create a container or to reserve a range of ids.

pub(crate) mod allocate;
pub(crate) mod choose;
pub(crate) mod local_ids;
mod on_demand;

pub(crate) use allocate::Allocator;
pub(crate) use local_ids::LocalIds;
