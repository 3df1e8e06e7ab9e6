//! The commands for administrators that need only a client: `ozone admin om`, `namespace` and `compact`, `ozone client`,
//! `ozone debug` and `ozone repair`. The binary has those that call SCM.

pub(crate) mod clients;
pub(crate) mod compact;
pub(crate) mod debug;
pub(crate) mod encryption;
pub(crate) mod namespace;
pub(crate) mod om;
pub(crate) mod repair;
pub(crate) mod replicas;
pub(crate) mod table;
