//! The trash emptier. For every bucket and user, it removes expired trash checkpoints and renames the current trash to
//! a new checkpoint, named after the time.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_config::trash;
use ozone_config::{Config, ConfigError};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_model::hadoop::trash::{CURRENT, TRASH, checkpoint_name, is_expired};
use ozone_om_schema::BucketKey;
use ozone_proto::namespace::{BucketRow, DirRef};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteKeyRequest, KeyArgs, RenameKeyRequest, Status};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::mirror;
use crate::state::namespace;
use crate::state::reads::listing::children;
use crate::store::rows::Rows;
use crate::tables;

/// Buckets per scan.
const BUCKET_PAGE: usize = 100;
/// Pacing: the pause while the clock is in doubt.
const RETRY: Duration = Duration::from_secs(1);

/// Empties the trash.
pub struct EmptyTrash {
    pub runner: Arc<Runner>,
    /// How long a checkpoint is kept.
    pub keep: Duration,
    /// Pause between rounds.
    pub interval: Duration,
}

/// An action on the trash of a bucket.
enum Step {
    /// Removes a checkpoint.
    Remove(String),
    /// Renames the current trash to a new checkpoint.
    Rename(String, String),
}

type Steps = Vec<(KeyArgs, Step)>;

impl EmptyTrash {
    /// Returns `None` if the configuration disables the emptier.
    pub fn from_config(config: &Config, runner: &Arc<Runner>) -> Result<Option<Self>> {
        let start = |error: ConfigError| OmError::Start(error.to_string());
        let Some(keep) = trash::retention(config).map_err(start)? else {
            return Ok(None);
        };
        let interval = trash::checkpoint_interval(config, keep).map_err(start)?;
        let runner = runner.clone();
        Ok(Some(Self {
            runner,
            keep,
            interval,
        }))
    }

    /// Plans the actions for the first page of `buckets`. Also returns the rest if more may follow.
    async fn steps(
        &self,
        buckets: Keys<BucketKey>,
        oldest: OffsetDateTime,
    ) -> Result<(Steps, Option<Keys<BucketKey>>)> {
        let now = date_of(self.runner.leader.moment().wall_ms.cast_signed())?;
        let scan = move |rows: &crate::store::Store| {
            let view = rows.view();
            let page = tables::BUCKET.scan(&view, &buckets, BUCKET_PAGE)?;
            let rest = page
                .get(BUCKET_PAGE - 1)
                .map(|(last, _)| buckets.after(last));
            let mut steps = Vec::new();
            for (_, bucket) in page
                .into_iter()
                .filter(|(_, it)| !it.hidden && !mirror::is_fenced(it))
            {
                let found = in_bucket(&bucket, &view, oldest, &checkpoint_name(now))?;
                steps.extend(found.into_iter().map(|step| (args_of(&bucket), step)));
            }
            Ok((steps, rest))
        };
        self.runner.leader.read(scan).await
    }

    /// Runs the action like a client request, so that a directory delegation is recalled first.
    async fn run(&self, (args, step): (KeyArgs, Step)) {
        let bucket_path = format!("{}/{}", args.volume_name, args.bucket_name);
        let body = match step {
            Step::Remove(key_name) => {
                tracing::info!(
                    bucket = bucket_path,
                    key = key_name,
                    "removing an expired trash checkpoint"
                );
                let key_args = KeyArgs {
                    key_name,
                    recursive: Some(true),
                    ..args
                };
                let request = DeleteKeyRequest {
                    key_args,
                    ..Default::default()
                };
                Body::DeleteKeyRequest(request)
            }
            Step::Rename(key_name, to_key_name) => {
                let key_args = KeyArgs { key_name, ..args };
                let request = RenameKeyRequest {
                    key_args,
                    to_key_name,
                    ..Default::default()
                };
                Body::RenameKeyRequest(request)
            }
        };
        let response = self.runner.run(internal_request(body).into()).await;
        // A client may have emptied the trash concurrently.
        if response.status() != Status::Ok && response.status() != Status::KeyNotFound {
            let reason = response.message();
            tracing::warn!(bucket = bucket_path, reason, "cannot empty the trash");
        }
    }
}

fn date_of(time_ms: i64) -> Result<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * 1_000_000)
        .map_err(|error| OmError::Storage(format!("the OM's clock is wrong: {error}")))
}

fn args_of(bucket: &BucketRow) -> KeyArgs {
    KeyArgs {
        volume_name: bucket.volume.clone(),
        bucket_name: bucket.name.clone(),
        ..Default::default()
    }
}

/// Plans the actions for one bucket. Checkpoints created after `oldest` are kept.
fn in_bucket(
    bucket: &BucketRow,
    rows: &impl Rows,
    oldest: OffsetDateTime,
    now: &str,
) -> Result<Vec<Step>> {
    let mut steps = Vec::new();
    let root = namespace::bucket_root(bucket);
    for (user, dir) in directories(rows, directory(rows, &root, TRASH)?)? {
        let path = |name: &str| format!("{TRASH}/{user}/{name}");
        for (name, _) in directories(rows, Some(dir))? {
            if is_expired(&name, oldest) {
                steps.push(Step::Remove(path(&name)));
            }
        }
        if directory(rows, &dir, CURRENT)?.is_some() {
            steps.push(Step::Rename(path(CURRENT), path(now)));
        }
    }
    Ok(steps)
}

/// Returns the subdirectory `name` of `dir`.
fn directory(rows: &impl Rows, dir: &DirRef, name: &str) -> Result<Option<DirRef>> {
    let found = namespace::child(rows, dir, name.as_bytes())?;
    let found = found.filter(|found| namespace::is_dir(&found.row));
    Ok(found.map(|found| DirRef {
        parent_id: found.row.object_id,
        ..*dir
    }))
}

/// Returns all subdirectories, sorted by name. Needs no paging: there is one for each user or checkpoint.
fn directories(rows: &impl Rows, dir: Option<DirRef>) -> Result<Vec<(String, DirRef)>> {
    let Some(dir) = dir else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for inode in children(rows, &dir, b"", usize::MAX)? {
        let (Some(bucket_path), Some(row)) = (inode.r#ref, inode.row) else {
            continue;
        };
        let parent_id = row.object_id;
        if let (true, Ok(name)) = (
            namespace::is_dir(&row),
            std::str::from_utf8(&bucket_path.name),
        ) {
            found.push((name.to_owned(), DirRef { parent_id, ..dir }));
        }
    }
    Ok(found)
}

#[boxed_async]
impl Worker for EmptyTrash {
    fn name(&self) -> String {
        "empty-trash".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let mut next = Some(Keys::all());
        while let Some(buckets) = next.take()
            && !gate.is_cancelled()
        {
            let Some(oldest_ms) = self.runner.leader.cutoff(self.keep).await? else {
                return Ok(Next::After(RETRY));
            };
            let (steps, rest) = self.steps(buckets, date_of(oldest_ms)?).await?;
            for step in steps {
                self.run(step).await;
            }
            next = rest;
        }
        Ok(Next::After(self.interval))
    }
}
