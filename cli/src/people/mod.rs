//! `ozone user`, `ozone group`, `ozone role` and `ozone policy`: the record of rights (docs/operations/users.md).

pub(crate) mod group;
mod import;
pub(crate) mod policy;
pub(crate) mod role;
pub(crate) mod user;

use anyhow::Result;
use ozone_client::{Client, ClientConfig};
use ozone_config::Config;

use crate::daemon::blocking;

/// The config key of the volume that S3 shows.
pub(crate) const S3_VOLUME_KEY: &str = "ozone.s3g.volume.name";

pub(crate) async fn connect(config: &Config) -> Result<Client> {
    let own = config.clone();
    Ok(Client::connect(blocking(move || ClientConfig::from_config(&own)).await??).await?)
}

/// Joins names for a table.
fn listed(names: &[String]) -> String {
    match names {
        [] => "-".to_owned(),
        _ => names.join(", "),
    }
}
