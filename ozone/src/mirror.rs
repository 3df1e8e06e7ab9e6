//! `ozone mirror`: connects each end to its own cluster.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Error, Result};
use ozone_common::config::{Config, ConfigSources};
use ozone_mirror::{Bucket, MirrorCommand};

use crate::host::credentials::{self, Holder};

pub(crate) async fn run(command: MirrorCommand, config: &Config) -> Result<ExitCode> {
    let connect = async |address: &str, file: Option<&Path>| {
        let config = file.map_or_else(|| Ok(config.clone()), load)?;
        let connected = ozone_cli::connect_to_bucket(address, &config).await;
        let (client, volume, name) =
            connected.map_err(|error| Error::from_boxed(error).context(address.to_owned()))?;
        Ok(Bucket {
            client,
            volume,
            name,
            waived: Vec::new(),
        })
    };
    Box::pin(ozone_mirror::run(command, connect)).await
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
