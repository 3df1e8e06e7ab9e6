//! The space on three datanodes follows the live data, and garbage collection loses none of it.

mod command;
mod databases;
mod dry_run;
mod model;
mod space;

use std::time::Duration;

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(240);
