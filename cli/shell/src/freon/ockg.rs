//! `ozone freon ockg`: writes keys.

use std::sync::Arc;

use ozone_client::objects::{NewBucket, NewKey, Objects};
use ozone_client::wire::om::Status;
use ozone_client::{Client, ClientError};
use ozone_common::units::parse_size;

use super::TargetBucket;
use super::content::{Repeated, TEXT_LENGTH};
use super::runner::RunOptions;
use crate::args::replication::ReplicationOptions;
use crate::error::Result;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Ockg {
    #[command(flatten)]
    run: RunOptions,
    #[command(flatten)]
    target: TargetBucket,
    /// Size of each key, such as 10KB
    #[arg(short, long, default_value = "10KB", value_parser = parse_size)]
    size: u64,
    /// Size of the random text that is repeated to fill each key
    #[arg(long, default_value_t = TEXT_LENGTH, value_parser = buffer_size)]
    buffer: usize,
    /// Number of replicas (ONE or THREE), or an erasure code: rs-3-2-1024k, rs-6-3-1024k or rs-10-4-1024k
    #[arg(short, long, visible_short_alias = 'F', visible_alias = "factor")]
    replication: Option<String>,
}

fn buffer_size(text: &str) -> anyhow::Result<usize> {
    let size = parse_size(text)?;
    match usize::try_from(size) {
        Ok(size) if size > 0 => Ok(size),
        _ => anyhow::bail!("the buffer size must be at least 1 byte"),
    }
}

impl Ockg {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let replicas = ReplicationOptions::from_factor(self.replication.clone());
        let replication = replicas.or_configured(shell.config())?;
        let client = self.target.client(shell).await?;
        ensure_bucket(client.objects(), &self.target).await?;
        let prefix = self.run.prefix();
        let work = Arc::new(Work {
            client,
            target: self.target,
            prefix,
            content: Repeated::random(self.buffer, self.size),
            new: NewKey {
                replication,
                ..Default::default()
            },
        });
        let create = move |number| {
            let work = work.clone();
            async move { work.create(number).await }
        };
        let report = self.run.run("key-create", create).await?;
        report.conclude()
    }
}

/// State shared by all workers.
struct Work {
    client: Client,
    target: TargetBucket,
    prefix: String,
    content: Repeated,
    new: NewKey,
}

impl Work {
    async fn create(&self, number: u64) -> Result<u64> {
        let key = format!("{}/{number}", self.prefix);
        let objects = self.client.objects();
        let name = self.target.key(&key);
        Ok(objects
            .put_key(name, self.content.clone(), self.new.clone())
            .await?)
    }
}

/// Creates the volume and bucket if they do not exist.
pub(super) async fn ensure_bucket(objects: &Objects, target: &TargetBucket) -> Result<()> {
    let (volume, bucket) = (&target.volume, &target.bucket);
    // A user may lack the right to create them.
    if objects.info_bucket(volume, bucket).await.is_ok() {
        return Ok(());
    }
    ensure_volume(objects, volume).await?;
    let new = NewBucket::default();
    let created = objects.create_bucket(volume, bucket, new).await;
    ignore_status(Status::BucketAlreadyExists, created)
}

pub(super) async fn ensure_volume(objects: &Objects, volume: &str) -> Result<()> {
    if objects.info_volume(volume).await.is_ok() {
        return Ok(());
    }
    let created = objects.create_volume(volume, None).await;
    ignore_status(Status::VolumeAlreadyExists, created)
}

fn ignore_status(ignored: Status, created: Result<(), ClientError>) -> Result<()> {
    match created {
        Err(ClientError::Om { status, .. }) if status == ignored => Ok(()),
        created => Ok(created?),
    }
}
