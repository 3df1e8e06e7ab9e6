//! Fakes and fixtures shared by the tests.

pub(crate) mod crash;
pub(crate) mod datanode;
pub(crate) mod om;
pub(crate) mod server;
pub(crate) mod setup;
