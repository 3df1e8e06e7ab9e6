//! The command line of `ozone mirror`.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use ozone_common::units::{parse_duration_with_unit, parse_size};
use ozone_mirror::Protection;

/// The verbs of `ozone mirror`.
#[derive(Debug, Subcommand)]
pub(super) enum MirrorCommand {
    /// Sends the changes of a bucket to another cluster or to an S3 store.
    Run {
        #[command(flatten)]
        ends: Ends,
        /// Keeps running, with this pause between rounds, such as 30s.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
        every: Option<Duration>,
        /// Without a common snapshot, also removes and replaces the entries that are newer at the target.
        #[arg(long)]
        discard_changes: bool,
        #[command(flatten)]
        options: RoundArgs,
    },
    /// Copies the last complete round of a mirror into a new bucket.
    Restore {
        #[command(flatten)]
        ends: Ends,
        /// Takes an earlier round, as `status` lists it.
        #[arg(long, value_name = "SNAPSHOT")]
        round: Option<String>,
    },
    /// Reads the last complete round of the mirror from FROM to TO, and names the files that TO cannot serve.
    Verify {
        #[command(flatten)]
        ends: Ends,
        /// Sends those files again, in a new round.
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        options: RoundArgs,
    },
    /// Makes a bucket equal to one in an S3 store, compares both, and opens it for writes. Passes with --interim may precede that.
    Import {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        options: ImportArgs,
    },
    /// Makes a target writable, in the state of its last complete round.
    Failover {
        /// The bucket that has received the mirror.
        target: String,
        /// Keeps a partial round, instead of rolling it back.
        #[arg(long)]
        force: bool,
    },
    /// Sends the changes since a failover back to the source, and makes the target read-only again.
    Failback {
        #[command(flatten)]
        ends: Ends,
        /// Rolls back the changes of the source that were never mirrored. A snapshot keeps them.
        #[arg(long)]
        discard_changes: bool,
    },
    /// Shows the phase and the last complete round of a target.
    Status {
        /// The bucket or the s3://bucket/prefix that receives the mirror.
        target: String,
    },
}

/// The two ends of a transfer.
#[derive(Debug, Args)]
pub(super) struct Ends {
    /// Where the data is: /volume/bucket, o3://host:port/volume/bucket or s3://bucket/prefix.
    pub(super) from: String,
    /// Where the data goes, in the same forms.
    pub(super) to: String,
    /// The ozone-site.xml of the cluster of FROM, instead of the usual configuration.
    #[arg(long, value_name = "FILE")]
    pub(super) from_conf: Option<PathBuf>,
    /// The same for TO.
    #[arg(long, value_name = "FILE")]
    pub(super) to_conf: Option<PathBuf>,
    /// The most content to send in a second, such as 10MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    pub(super) bandwidth: Option<NonZeroU64>,
    /// Goes without these protections of the source, instead of refusing a target that cannot hold them.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(super) waive: Vec<Protection>,
}

/// The choices of how a target stores the rounds of a mirror.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct RoundArgs {
    /// Allows encrypted files to reach an S3 store as plain text.
    #[arg(long)]
    pub(super) decrypt: bool,
    /// Keeps earlier rounds for this time, at most 100 of them. The target remembers it. The default is 7d, or 0s for a GDPR bucket.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
    pub(super) keep_for: Option<Duration>,
}

/// The options of one pass.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Keeps the bucket read-only, for further passes. Otherwise this is the last pass, which needs a source without writers.
    #[arg(long)]
    pub(super) interim: bool,
    /// A file with the keys that MinIO omits from its listings, one in each line. It may be empty.
    #[arg(long, value_name = "FILE")]
    pub(super) hidden_keys: Option<PathBuf>,
}

fn parse_bandwidth(text: &str) -> Result<NonZeroU64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(bytes).ok_or_else(|| "the bandwidth must be above 0".to_owned())
}
