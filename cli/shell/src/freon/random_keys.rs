//! `ozone freon randomkeys`: creates volumes and buckets with random names, and fills them with keys.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::value_parser;
use ozone_client::Objects;
use ozone_client::objects::{S3Key, Upload};
use ozone_common::units::parse_size;
use serde_json::json;

use super::TargetBucket;
use super::content::{Repeated, TEXT_LENGTH};
use super::ockg::{ensure_bucket, ensure_volume};
use super::report::Report;
use super::runner::{RunOptions, random_name};
use crate::args::address::Address;
use crate::args::replication::ReplicationOptions;
use crate::error::{CliError, Result};
use crate::output::json::pretty;
use crate::output::print_line;
use crate::shell::Shell;

const RULER: &str = "***************************************************";
/// Bytes in one write.
const PIECE_SIZE: usize = 1 << 20;

/// The time that all workers have spent in one phase, in microseconds.
#[derive(Default)]
struct Total(AtomicU64);

impl Total {
    async fn measure<T>(&self, work: impl Future<Output = T>) -> T {
        let started = Instant::now();
        let outcome = work.await;
        self.0
            .fetch_add(started.elapsed().as_micros() as u64, Ordering::Relaxed);
        outcome
    }

    fn get(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

#[derive(Default)]
struct Times {
    volumes: Total,
    buckets: Total,
    /// The command that creates the key in the OM, after its data is durable.
    key_creation: Total,
    key_write: Total,
}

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
    pub(super) async fn run(self, shell: &Shell<'_>, revision: &str) -> Result<()> {
        let replication = self.replication.or_configured(shell.config())?;
        let (started, times) = (Instant::now(), Arc::new(Times::default()));
        let (client, suffix) = (shell.client(&Address::default()).await?, random_name());
        let buckets = self
            .create_buckets(client.objects(), &suffix, &times)
            .await?;
        let per_bucket = u64::from(self.num_of_keys);
        let options = RunOptions::new(buckets.len() as u64 * per_bucket, self.num_of_threads);
        let content = Repeated::random(TEXT_LENGTH, self.key_size);
        let shared = Arc::new((client.clone(), buckets, suffix.clone(), times.clone()));
        let create = move |number: u64| {
            let (shared, content) = (shared.clone(), content.clone());
            async move {
                let (client, buckets, suffix, times) = &*shared;
                let key = format!("key-{}-{suffix}", number % per_bucket);
                let name = buckets[(number / per_bucket) as usize].key(&key);
                let mut upload = client.objects().upload(name, replication);
                let size = times.key_write.measure(write(&mut upload, content)).await?;
                times
                    .key_creation
                    .measure(upload.put(S3Key::default()))
                    .await?;
                Ok(size)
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
        print_line(&self.summary(&report, revision, &times, started.elapsed())).await?;
        report.conclude()
    }

    async fn create_buckets(
        &self,
        objects: &Objects,
        suffix: &str,
        times: &Times,
    ) -> Result<Vec<TargetBucket>> {
        let mut buckets = Vec::new();
        for volume in 0..self.num_of_volumes {
            let volume = format!("vol-{volume}-{suffix}");
            times
                .volumes
                .measure(ensure_volume(objects, &volume))
                .await?;
            for bucket in 0..self.num_of_buckets {
                let target = TargetBucket {
                    volume: volume.clone(),
                    bucket: format!("bucket-{bucket}-{suffix}"),
                    om_service_id: None,
                };
                times
                    .buckets
                    .measure(ensure_bucket(objects, &target))
                    .await?;
                buckets.push(target);
            }
        }
        Ok(buckets)
    }

    /// Returns Apache Ozone's summary. Its averages are per worker, and a single worker creates the volumes and buckets.
    fn summary(&self, report: &Report, revision: &str, times: &Times, elapsed: Duration) -> String {
        let (volumes, keys) = (u32::from(self.num_of_volumes), report.successes());
        let average = |phase, total: &Total, workers| {
            format!(
                "Average Time spent in {phase}: {}",
                clock_time(total.get() / u32::from(workers))
            )
        };
        [
            format!("\n{RULER}"),
            format!("Status: {}", status(report)),
            format!("Git Base Revision: {revision}"),
            format!("Number of Volumes created: {volumes}"),
            format!(
                "Number of Buckets created: {}",
                volumes * u32::from(self.num_of_buckets)
            ),
            format!("Number of Keys added: {keys}"),
            average("volume creation", &times.volumes, 1),
            average("bucket creation", &times.buckets, 1),
            average("key creation", &times.key_creation, self.num_of_threads),
            average("key write", &times.key_write, self.num_of_threads),
            format!("Total bytes written: {}", keys * self.key_size),
            format!("Total Execution time: {}", clock_time(elapsed)),
            RULER.to_owned(),
        ]
        .join("\n")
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

/// Writes all content to the datanodes, and returns its size.
async fn write(upload: &mut Upload, mut content: Repeated) -> Result<u64> {
    while let Some(piece) = content.next_piece(PIECE_SIZE) {
        upload.write(piece.into()).await?;
    }
    upload.drain().await?;
    Ok(upload.size())
}

/// Formats a duration as `01:02:03,004`.
fn clock_time(time: Duration) -> String {
    let (seconds, ms) = (time.as_secs(), time.subsec_millis());
    format!(
        "{:02}:{:02}:{:02},{ms:03}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

fn status(report: &Report) -> &'static str {
    report.check().map_or("Failed", |()| "Success")
}
