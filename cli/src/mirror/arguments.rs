//! The command line of `ozone mirror`.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use ozone_common::units::{parse_duration_with_unit, parse_size};
use ozone_mirror::Protection;

/// The subcommands of `ozone mirror`.
#[derive(Debug, Subcommand)]
pub(super) enum MirrorCommand {
    /// Sends the changes of a bucket to another cluster or to an S3 store.
    Run {
        #[command(flatten)]
        ends: Ends,
        /// Keeps running, and pauses this long between sync runs, such as 30s.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
        every: Option<Duration>,
        /// If the source and the target have no snapshot in common, also removes or replaces entries that are newer at the
        /// target.
        #[arg(long)]
        discard_changes: bool,
        #[command(flatten)]
        options: RoundArgs,
    },
    /// Copies the last complete sync run of a mirror into a new bucket.
    Restore {
        #[command(flatten)]
        ends: Ends,
        /// Restores an earlier sync run. `ozone mirror status` lists them as rounds.
        #[arg(long, value_name = "SNAPSHOT")]
        round: Option<String>,
    },
    /// Reads the last complete sync run of the mirror from FROM to TO, and lists the files that cannot be read at TO.
    Verify {
        #[command(flatten)]
        ends: Ends,
        /// Sends the unreadable files again, in a new sync run.
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        options: RoundArgs,
    },
    /// Copies a bucket from an S3 store, compares the copy with the source, and makes it writable. You can run passes
    /// with --interim first.
    Import {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        options: ImportArgs,
    },
    /// Makes a target writable, in the state of its last complete sync run.
    Failover {
        /// The bucket that has received the mirror.
        target: String,
        /// Keeps the changes of an incomplete sync run, instead of rolling them back.
        #[arg(long)]
        force: bool,
    },
    /// Sends the changes since a failover back to the source, and makes the target read-only again.
    Failback {
        #[command(flatten)]
        ends: Ends,
        /// Rolls back the changes at the source that were never mirrored. They are saved in a snapshot.
        #[arg(long)]
        discard_changes: bool,
    },
    /// Shows the phase and the last complete sync run of a target.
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
    /// The ozone-site.xml of the cluster of TO, instead of the usual configuration.
    #[arg(long, value_name = "FILE")]
    pub(super) to_conf: Option<PathBuf>,
    /// Maximum amount of file data to send per second, such as 10MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    pub(super) bandwidth: Option<NonZeroU64>,
    /// Continues without these protections of the source. By default, a target that cannot preserve them is refused.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(super) waive: Vec<Protection>,
}

/// The choices of how a target stores the rounds of a mirror.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct RoundArgs {
    /// Allows encrypted files to be stored unencrypted in an S3 store.
    #[arg(long)]
    pub(super) decrypt: bool,
    /// Keeps up to 100 earlier sync runs for this long. The target remembers the value. The default is 7d, or 0s for a
    /// GDPR bucket.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
    pub(super) keep_for: Option<Duration>,
}

/// The options of one pass.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Keeps the bucket read-only, so that more passes can follow. Without this option, this is the last pass, and
    /// nothing may write to the source during it.
    #[arg(long)]
    pub(super) interim: bool,
    /// A file with the keys that MinIO omits from its listings, one per line. It may be empty.
    #[arg(long, value_name = "FILE")]
    pub(super) hidden_keys: Option<PathBuf>,
}

fn parse_bandwidth(text: &str) -> Result<NonZeroU64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(bytes).ok_or_else(|| "the bandwidth must be above 0".to_owned())
}
