//! The options that limit a mount host, for its certificate and for its join token.

use anyhow::{Context, Result};
use clap::Args;
use ozone_config::Config;
use ozone_security::subtree::{MountLimits, Subtree};

#[derive(Args)]
pub(crate) struct LimitArgs {
    /// The only volume, bucket or directory that the host may mount.
    #[arg(long, default_value = "/", value_name = "PATH")]
    subtree: String,
    /// Allows the host only to read.
    #[arg(long)]
    read_only: bool,
    /// Gives root and all other administrators on the host the permissions of the user `nobody`.
    #[arg(long)]
    squash_root: bool,
}

impl LimitArgs {
    /// `config` needs the credentials of a client only if the subtree is a path in a mount.
    pub(crate) async fn resolve(&self, config: &Config) -> Result<MountLimits> {
        let path = Box::pin(ozone_shell::resolve_path_alone(&self.subtree, config)).await?;
        Ok(MountLimits {
            subtree: path
                .parse::<Subtree>()
                .with_context(|| format!("--subtree {path}"))?,
            read_only: self.read_only,
            squash_root: self.squash_root,
        })
    }
}
