//! `ozone sh snapshot hold` and `release`.

use std::time::Duration;

use ozone_common::units::parse_duration_with_unit;

use super::{Target, bucket_of};
use crate::error::{CliError, Result};
use crate::shell::Shell;

/// One hold of a snapshot.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct HoldName {
    #[command(flatten)]
    target: Target,
    /// Snapshot name
    snapshot: String,
    /// The name of the hold; a snapshot can have several
    #[arg(long, default_value = "keep")]
    name: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Hold {
    #[command(flatten)]
    hold: HoldName,
    /// The end of the hold, such as 2035-01-01T00:00:00Z; not even root can release it earlier
    #[arg(long, value_name = "TIME")]
    until: Option<jiff::Timestamp>,
    /// Hold the snapshot for this long from now, such as 30d; not even root can release it earlier
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration_with_unit, conflicts_with = "until")]
    length: Option<Duration>,
}

impl Hold {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let HoldName {
            target,
            snapshot,
            name,
        } = self.hold;
        let address = target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        let until = self
            .until
            .or(self.length.map(|it| jiff::Timestamp::now() + it));
        let until_ms = until.map(|it| it.as_millisecond().max(0).cast_unsigned());
        Ok(objects
            .hold_snapshot(bucket, &snapshot, &name, until_ms)
            .await?)
    }
}

impl HoldName {
    pub(super) async fn release(self, shell: &Shell<'_>) -> Result<()> {
        let Self {
            target,
            snapshot,
            name,
        } = self;
        let address = target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        if objects.release_snapshot(bucket, &snapshot, &name).await? {
            return Ok(());
        }
        Err(CliError::Argument(format!(
            "Snapshot {snapshot} has no hold '{name}': `ozone sh snapshot info` lists its holds"
        )))
    }
}
