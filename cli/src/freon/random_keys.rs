//! `ozone freon randomkeys`: creates volumes and buckets with random names, and fills them with keys.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::value_parser;
use ozone_client::Objects;
use ozone_client::objects::NewKey;
use ozone_common::units::parse_size;
use serde_json::json;

use super::TargetBucket;
use super::content::{Repeated, TEXT_LENGTH};
use super::ockg::ensure_bucket;
use super::report::Report;
use super::runner::{RunOptions, random_name};
use crate::address::Address;
use crate::error::{CliError, Result};
use crate::json::pretty;
use crate::output::print_line;
use crate::replication::ReplicationOptions;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct RandomKeys {
    /// Number of volumes
    #[arg(long, alias = "numOfVolumes", default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    num_of_volumes: u16,
    /// Number of buckets in each volume
    #[arg(long, alias = "numOfBuckets", default_value_t = 1000, value_parser = value_parser!(u16).range(1..))]
    num_of_buckets: u16,
    /// Number of keys in each bucket
    #[arg(long, alias = "numOfKeys", default_value_t = 500_000)]
    num_of_keys: u32,
    /// Number of concurrent workers
    #[arg(long, alias = "numOfThreads", default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    num_of_threads: u16,
    /// Size of each key, such as 10KB
    #[arg(long, alias = "keySize", default_value = "10KB", value_parser = parse_size)]
    key_size: u64,
    /// Also write the totals to a JSON file in this directory
    #[arg(long, value_name = "DIRECTORY")]
    json: Option<PathBuf>,
    #[command(flatten)]
    replication: ReplicationOptions,
}

impl RandomKeys {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let new = NewKey {
            replication: self.replication.or_configured(shell.config())?,
            ..NewKey::default()
        };
        let (client, suffix) = (shell.client(&Address::default()).await?, random_name());
        let buckets = self.create_buckets(client.objects(), &suffix).await?;
        let per_bucket = u64::from(self.num_of_keys);
        let options = RunOptions::new(buckets.len() as u64 * per_bucket, self.num_of_threads);
        let content = Repeated::random(TEXT_LENGTH, self.key_size);
        let shared = Arc::new((client.clone(), buckets, suffix.clone()));
        let create = move |number: u64| {
            let (shared, content, new) = (shared.clone(), content.clone(), new.clone());
            async move {
                let (client, buckets, suffix) = &*shared;
                let key = format!("key-{}-{suffix}", number % per_bucket);
                let name = buckets[(number / per_bucket) as usize].key(&key);
                Ok(client.objects().put_key(name, content, new).await?)
            }
        };
        let report = options.run("key-create", create).await?;
        if let Some(directory) = &self.json {
            self.write_totals(
                &directory.join(format!("randomkeys-{suffix}.json")),
                &report,
            )
            .await?;
        }
        print_line(&self.totals(&report)).await?;
        report.conclude()
    }

    async fn create_buckets(&self, objects: &Objects, suffix: &str) -> Result<Vec<TargetBucket>> {
        let mut buckets = Vec::new();
        for volume in 0..self.num_of_volumes {
            for bucket in 0..self.num_of_buckets {
                let target = TargetBucket {
                    volume: format!("vol-{volume}-{suffix}"),
                    bucket: format!("bucket-{bucket}-{suffix}"),
                    om_service_id: None,
                };
                ensure_bucket(objects, &target).await?;
                buckets.push(target);
            }
        }
        Ok(buckets)
    }

    /// Returns the lines of Apache Ozone's summary that do not state a time or its revision.
    fn totals(&self, report: &Report) -> String {
        let (volumes, keys) = (u32::from(self.num_of_volumes), report.successes() as u64);
        format!(
            "Status: {}\nNumber of Volumes created: {volumes}\nNumber of Buckets created: {}\n\
             Number of Keys added: {keys}\nTotal bytes written: {}",
            status(report),
            volumes * u32::from(self.num_of_buckets),
            keys * self.key_size,
        )
    }

    async fn write_totals(&self, file: &Path, report: &Report) -> Result<()> {
        let totals = json!({
            "status": status(report),
            "numOfVolumes": self.num_of_volumes,
            "numOfBuckets": self.num_of_buckets,
            "numOfKeys": self.num_of_keys,
            "numOfThreads": self.num_of_threads,
            "keySize": self.key_size,
            "keysWritten": report.successes(),
        });
        tokio::fs::write(file, pretty(&totals)?)
            .await
            .map_err(CliError::local(file))
    }
}

fn status(report: &Report) -> &'static str {
    report.check().map_or("Failed", |()| "Success")
}
