//! `ozone admin om lease`.

use clap::Subcommand;
use ozone_client::ofs::Ofs;
use ozone_client::proto::RecoverWriteLeaseRequest;
use ozone_client::wire::om::om_request::Body as Request;
use ozone_config::Config;
use ozone_shell::{CliError, MountPath, Result, Syntax, config_for, connect, print_line};

/// The subcommands of `ozone admin om lease`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Stops the writer of a file, and closes the file with every byte that was hsynced
    Recover {
        /// The file: /VOLUME/BUCKET/KEY or ofs://OM/VOLUME/BUCKET/KEY
        #[arg(long)]
        path: String,
        /// Does not wait for ozone.om.lease.soft.limit
        #[arg(long)]
        force: bool,
        /// Closes the file even without a quorum of its datanodes, which can lose its last bytes (administrators only)
        #[arg(long)]
        accept_loss: bool,
    },
}

impl LeaseCommand {
    pub(super) async fn run(self, config: &Config) -> Result<()> {
        let Self::Recover {
            path,
            force,
            accept_loss,
        } = self;
        let invalid = || {
            CliError::Argument(format!(
                "invalid --path {path}: use ofs://OM/VOLUME/BUCKET/KEY"
            ))
        };
        let local = MountPath::find(&path, Syntax::Hadoop).await;
        let (server, rest) = match path.strip_prefix("ofs://") {
            Some(rest) => rest.split_at(rest.find('/').ok_or_else(invalid)?),
            None if local.is_some() || path.starts_with('/') => ("", path.as_str()),
            None => return Err(invalid()),
        };
        let client = connect(&config_for(server, config)?).await?;
        let rest = match local {
            Some(local) => local.resolve(&client).await?,
            None => rest.to_owned(),
        };
        let ofs = Ofs::new(
            client,
            config.get_bool("ozone.om.enable.ofs.shared.tmp.dir")?,
        );
        let file = ofs
            .path(&rest)
            .ok()
            .filter(|file| !file.key().is_empty())
            .ok_or_else(invalid)?;
        let request = Request::RecoverWriteLease(RecoverWriteLeaseRequest {
            volume: file.volume().to_owned(),
            bucket: file.bucket().to_owned(),
            key: file.key(),
            force,
            accept_loss,
        });
        ofs.client().call_om(request, |_| Some(())).await?;
        print_line(&format!("Lease recovery SUCCEEDED on {path}")).await
    }
}
