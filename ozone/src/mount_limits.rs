//! The options that limit a mount host, for its certificate and for its join token.

use clap::Args;
use ozone_security::subtree::{MountLimits, Subtree};

#[derive(Args, Clone)]
pub(crate) struct LimitArgs {
    /// The only volume, bucket or directory that the host may mount.
    #[arg(long, default_value = "/", value_name = "PATH")]
    subtree: Subtree,
    /// Lets the host change nothing.
    #[arg(long)]
    read_only: bool,
    /// Gives root and all other administrators on the host the rights of the user `nobody`.
    #[arg(long)]
    squash_root: bool,
}

impl From<LimitArgs> for MountLimits {
    fn from(args: LimitArgs) -> Self {
        Self {
            subtree: args.subtree,
            read_only: args.read_only,
            squash_root: args.squash_root,
        }
    }
}
