//! `ozone sh bucket clone`.

use ozone_client::objects::BucketName;
use ozone_client::wire::restore::{CloneBucketRequest, RestoreState};

use crate::error::{CliError, Result};
use crate::sh::quota::QuotaOptions;
use crate::sh::snapshot::restore::spinner;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CloneBucket {
    /// The bucket of the snapshot: [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Snapshot name
    #[arg(value_name = "SNAPSHOT")]
    snapshot: String,
    /// The new bucket, in the same cluster: VOLUME/BUCKET
    #[arg(value_name = "TARGET")]
    target: String,
    #[command(flatten)]
    quota: QuotaOptions,
    /// Return at once, while the OM completes the clone in the background
    #[arg(long)]
    no_wait: bool,
}

impl CloneBucket {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        if self.target.contains("://") {
            let message = "a clone stays in the cluster of its source: name it VOLUME/BUCKET, or use `ozone mirror`";
            return Err(CliError::Argument(message.to_owned()));
        }
        let source = shell.address(&self.source).await?;
        let target = shell.address_beside(&self.target, &source).await?;
        let ((volume, bucket), (target_volume, target_bucket)) =
            (source.bucket()?, target.bucket()?);
        let request = CloneBucketRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            snapshot: self.snapshot,
            target_volume: target_volume.to_owned(),
            target_bucket: target_bucket.to_owned(),
            quota_bytes: self.quota.space()?,
            quota_namespace: self.quota.namespace()?,
        };
        let objects = shell.client(&source).await?.objects();
        let job = objects.start_clone(request).await?;
        if self.no_wait {
            return Ok(());
        }
        let job = objects
            .await_clone(BucketName { volume, bucket }, job, spinner())
            .await?;
        match job.state() {
            RestoreState::Done => Ok(()),
            _ => Err(CliError::FailedClone(job.error)),
        }
    }
}
