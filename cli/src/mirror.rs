//! `ozone mirror`: connects each end to its own cluster.

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Error, Result};
use clap::Args;
use ozone_config::{Config, ConfigSources};
use ozone_mirror::{Bucket, MirrorCommand, Render};
use serde_json::Value;

use crate::host::credentials::{self, Holder};

/// Arguments of `ozone mirror`.
#[derive(Args)]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    command: MirrorCommand,
    /// Prints each result as one line of JSON. This is the default unless the output is a terminal.
    #[arg(long, global = true)]
    json: bool,
}

pub(crate) async fn run(args: MirrorArgs, config: &Config) -> Result<ExitCode> {
    let render: Render = if !args.json && std::io::stdout().is_terminal() {
        ozone_shell::table_of_json
    } else {
        Value::to_string
    };
    let is_import = matches!(args.command, MirrorCommand::Import { .. });
    let connect = async |address: &str, file: Option<&Path>| {
        let config = file.map_or_else(|| Ok(config.clone()), load)?;
        let connected = ozone_shell::connect_to_bucket(address, &config).await;
        let (client, volume, name) =
            connected.map_err(|error| Error::from_boxed(error).context(address.to_owned()))?;
        // As a gateway would create it: the users that move in must be able to list their buckets.
        if is_import && volume == config.get_str(crate::people::S3_VOLUME_KEY)? {
            client.accounts().ensure_s3_volume(&volume).await?;
        }
        Ok(Bucket {
            client,
            volume,
            name,
            waived: Vec::new(),
        })
    };
    Box::pin(ozone_mirror::run(args.command, render, connect)).await
}

/// The environment and `--set` describe the other cluster, so they do not apply.
fn load(file: &Path) -> Result<Config> {
    let sources = ConfigSources {
        conf: Some(file.to_owned()),
        env: Vec::new(),
        sets: Vec::new(),
        skips_package: true,
    };
    credentials::select(Config::load(&sources)?, &[Holder::Administrator])
}
