//! `ozone freon ommg`: reads metadata from the OMs, about the keys that `ockg` or `omkg` has written.

use std::sync::Arc;

use clap::ValueEnum;
use ozone_client::Client;
use ozone_client::objects::Page;

use super::TargetBucket;
use super::runner::RunOptions;
use crate::error::Result;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Ommg {
    #[command(flatten)]
    run: RunOptions,
    #[command(flatten)]
    target: TargetBucket,
    /// The request to send
    #[arg(short, long, ignore_case = true)]
    operation: Operation,
    /// Keys in each listing
    #[arg(long, default_value_t = 1000)]
    batch_size: u32,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "SCREAMING_SNAKE_CASE")]
enum Operation {
    LookupKey,
    ListKeys,
}

impl Ommg {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let client = self.target.client(shell).await?;
        let (options, prefix) = (self.run.clone(), format!("{}/", self.run.prefix()));
        let shared = Arc::new((self, client, prefix));
        let read = move |number| {
            let shared = shared.clone();
            async move {
                let (ommg, client, prefix) = &*shared;
                ommg.read(client, prefix, number).await.map(|()| 0)
            }
        };
        let report = options.run("om-metadata", read).await?;
        report.conclude()
    }

    async fn read(&self, client: &Client, prefix: &str, number: u64) -> Result<()> {
        let (objects, target) = (client.objects(), &self.target);
        match self.operation {
            Operation::LookupKey => drop(
                objects
                    .key_info(target.key(&format!("{prefix}{number}")))
                    .await?,
            ),
            Operation::ListKeys => {
                let page = Page {
                    prefix: prefix.to_owned(),
                    start: String::new(),
                    limit: self.batch_size,
                };
                objects
                    .list_keys(&target.volume, &target.bucket, &page)
                    .await?;
            }
        }
        Ok(())
    }
}
