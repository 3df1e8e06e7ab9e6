//! The command-line clients: `ozone sh` (volumes, buckets, keys and snapshots), `ozone fs` (Hadoop's filesystem shell),
//! `ozone s3` (S3 secrets) and `ozone freon` (load tests).
//!
//! Scripts written for Apache Ozone's shell run unchanged: addresses, options, JSON, error lines and exit codes are the
//! same. Stdout carries only the output that Ozone also prints, so scripts can parse it.

mod acl;
mod address;
mod admin_namespace;
mod admin_om;
mod bucket;
mod content;
mod debug;
mod error;
mod freon;
mod fs;
pub mod json;
mod key;
mod output;
mod page;
mod progress;
mod quota;
mod recursive;
mod repair;
mod replicas;
mod replication;
mod s3;
mod s3_access;
mod script;
mod sh;
mod shell;
mod single_dash;
mod snapshot;
mod table;
mod tenant;
mod token;
mod usage;
mod volume;

pub use admin_namespace::{AdminNamespaceCommand, run_admin_namespace};
pub use admin_om::{AdminOmCommand, run_admin_om};
pub use debug::{DebugArgs, run_debug};
pub use freon::{FreonArgs, run_freon};
pub use fs::{FsArgs, Generic, run_fs};
pub use repair::{RepairArgs, run_repair};
pub use replicas::{ComparisonError, ReplicaReport, ReplicaSummary, TableSummary};
pub use replication::ReplicationView;
pub use s3::{S3Args, run_s3};
pub use sh::{ShArgs, run_sh};
pub use single_dash::expand_options;
pub use table::format_table;
pub use tenant::TenantArgs;
