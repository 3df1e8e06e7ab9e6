//! `ozone freon ombg`: creates buckets named `<prefix><number>`.

use std::sync::Arc;

use ozone_client::objects::NewBucket;

use super::ockg::ensure_volume;
use super::runner::RunOptions;
use crate::args::address::Address;
use crate::error::Result;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Ombg {
    #[command(flatten)]
    run: RunOptions,
    /// Volume name
    #[arg(short, long, default_value = "vol1")]
    volume: String,
}

impl Ombg {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let client = Arc::new(shell.client(&Address::default()).await?.clone());
        ensure_volume(client.objects(), &self.volume).await?;
        let (volume, prefix) = (self.volume, self.run.prefix());
        let create = move |number| {
            let (client, volume, bucket) =
                (client.clone(), volume.clone(), format!("{prefix}{number}"));
            async move {
                client
                    .objects()
                    .create_bucket(&volume, &bucket, NewBucket::default())
                    .await?;
                Ok(0)
            }
        };
        self.run.run("bucket-create", create).await?.conclude()
    }
}
