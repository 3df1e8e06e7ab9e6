//! The command-line clients: `ozone sh` (volumes, buckets, keys and snapshots), `ozone fs` (Hadoop's filesystem shell),
//! `ozone s3` (S3 secrets), `ozone freon` (load tests) and the OM's part of `ozone admin`.
//!
//! Scripts written for Apache Ozone's shell run unchanged: addresses, options, JSON, error lines and exit codes are the
//! same. Stdout carries only the output that Ozone also prints, so scripts can parse it.

mod admin;
mod args;
mod content;
mod error;
mod freon;
mod fs;
mod mount_path;
mod output;
mod s3;
mod sh;
mod shell;

pub use admin::clients::{ClientCommand, run_client};
pub use admin::compact::{AdminCompactArgs, run_admin_compact};
pub use admin::debug::{DebugArgs, run_debug};
pub use admin::encryption::{AdminEncryptionCommand, run_admin_encryption};
pub use admin::namespace::{AdminNamespaceCommand, run_admin_namespace};
pub use admin::om::{AdminOmCommand, run_admin_om};
pub use admin::repair::{RepairArgs, run_repair};
pub use admin::replicas::{ReplicaReport, ReplicaSummary, TableSummary};
pub use admin::table::format_table;
pub use args::replication::{ReplicationView, redundancy_parser};
pub use args::single_dash::expand_options;
pub use error::ComparisonError;
pub use freon::{FreonArgs, run_freon};
pub use fs::{FsArgs, Generic, run_fs};
pub use mount_path::origin::MountOrigin;
pub use output::progress::bar as progress_bar;
pub use output::table::{of_json as table_of_json, table};
pub use output::{is_closed_pipe, json};
pub use s3::{S3Args, run_s3};
pub use sh::tenant::TenantArgs;
pub use sh::{ShArgs, run_sh};
pub use shell::{connect_to_bucket, resolve_path, resolve_path_alone};
