//! The command-line clients: `ozone sh` (volumes, buckets, keys and snapshots), `ozone fs` (Hadoop's filesystem shell),
//! `ozone s3` (S3 secrets), `ozone freon` (load tests), `ozone debug` and `ozone repair`. The binary's `ozone admin`
//! uses their addresses, errors and output.
//!
//! Scripts written for Apache Ozone's shell run unchanged: addresses, options, JSON, error lines and exit codes are the
//! same. Stdout carries only the output that Ozone also prints, so scripts can parse it.

mod args;
mod content;
mod debug;
mod error;
mod freon;
mod fs;
mod history;
mod mount_path;
mod output;
mod repair;
mod s3;
mod sh;
mod shell;
mod undelete;

pub use args::address::{Address, config_for};
pub use args::replication::{ReplicationView, redundancy_parser};
pub use args::single_dash::expand_options;
pub use debug::{DebugArgs, run_debug};
pub use error::{CliError, Result};
pub use freon::{FreonArgs, run_freon};
pub use fs::{FsArgs, Generic, run_fs};
pub use history::{HistoryArgs, run_history};
pub use mount_path::origin::MountOrigin;
pub use mount_path::{MountPath, Syntax, cluster_path};
pub use output::progress::bar as progress_bar;
pub use output::size::size as hadoop_size;
pub use output::table::{of_json as table_of_json, table};
pub use output::{exit, is_closed_pipe, json, print_json, print_line, print_stderr};
pub use repair::{RepairArgs, run_repair};
pub use s3::{S3Args, run_s3};
pub use sh::tenant::TenantArgs;
pub use sh::{ShArgs, run_sh};
pub use shell::{Shell, connect, connect_to_bucket, resolve_path_alone};
pub use undelete::{UndeleteArgs, run_undelete};
