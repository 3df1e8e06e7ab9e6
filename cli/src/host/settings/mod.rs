//! The settings of the cluster on a host (docs/design/metadata.md): their copy, their check, and `ozone config`.

mod checks;
mod command;
mod copy;

pub(super) use self::checks::{check, check_all, check_min_datanodes, check_setup, fault_in};
pub(super) use self::command::store;
pub(crate) use self::command::{ConfigArgs, run};
pub(super) use self::copy::{ask, fetch, of_restored_scm, running, write};
