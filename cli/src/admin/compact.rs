//! `ozone admin compact`: queues the files below a path for compaction, and waits for the OM's worker.

use std::time::Duration;

use ozone_client::Client;
use ozone_client::objects::{KeyName, Page};
use ozone_client::proto::{CompactRequest, GarbageTotals, GetGarbageRequest};
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Reply;
use ozone_common::units::rounded_size;
use ozone_config::Config;
use ozone_shell::{CliError, Result, Shell, print_json, print_line, print_stderr};
use serde_json::json;
use tokio::time::{Instant, sleep};

/// Names in one listing, and in one request.
const PAGE_SIZE: u32 = 1000;
/// The listing waits while the OM has more requested tasks than this.
const MAX_QUEUED: u64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The arguments of `ozone admin compact`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CompactArgs {
    /// /, a volume, a bucket, a directory or a file
    #[arg(required_unless_present = "status", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    path: Option<String>,
    /// Only print how much garbage the cluster has, in bytes of one replica
    #[arg(long, conflicts_with = "path")]
    status: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: CompactArgs, config: &Config) -> Result<()> {
    let shell = Shell::new(config);
    let address = shell.address(args.path.as_deref().unwrap_or("/")).await?;
    let client = shell.client(&address).await?.clone();
    let before = totals(&client).await?;
    if args.status {
        return print_status(&before, args.json).await;
    }
    let mut run = Run {
        client: &client,
        before,
        now: before,
        files: 0,
        next_progress: Instant::now() + PROGRESS_INTERVAL,
    };
    let name = address.parts();
    match (name.volume, name.bucket) {
        ("", _) => run.queue_cluster().await?,
        (volume, "") => run.queue_volume(volume).await?,
        _ => run.queue_path(name).await?,
    }
    run.wait_for_queue(0).await?;
    run.finish(args.json).await
}

async fn totals(client: &Client) -> Result<GarbageTotals> {
    let request = Request::GetGarbage(GetGarbageRequest {});
    let reply = client.call_om(request, |reply| match reply {
        Reply::GetGarbage(reply) => reply.totals,
        _ => None,
    });
    Ok(reply.await?)
}

async fn print_status(totals: &GarbageTotals, as_json: bool) -> Result<()> {
    let sizes = [
        ("stored", totals.stored),
        ("garbage", totals.garbage),
        ("collectable", totals.collectable),
        ("pinned", totals.pinned),
        ("freed", totals.freed),
        ("written", totals.written),
        ("rewritten", totals.rewritten),
        ("trimmed", totals.trimmed),
    ];
    if as_json {
        let mut status = json!({ "complete": totals.backfilled });
        for (name, bytes) in sizes {
            status[name] = bytes.into();
        }
        return print_json(&status).await;
    }
    if !totals.backfilled {
        print_stderr("The OM has not counted all blocks yet.");
    }
    let lines = sizes.map(|(name, bytes)| format!("{name:<12}{:>10}", rounded_size(bytes)));
    print_line(&lines.join("\n")).await
}

fn first_page(prefix: String) -> Page {
    Page {
        prefix,
        start: String::new(),
        limit: PAGE_SIZE,
    }
}

/// Tolerates a volume or a bucket that was deleted after it was listed.
fn unless_deleted<T>(queued: Result<T>) -> Result<()> {
    match queued {
        Err(CliError::Client(error)) if error.is_not_found() => Ok(()),
        queued => queued.map(drop),
    }
}

struct Run<'a> {
    client: &'a Client,
    before: GarbageTotals,
    now: GarbageTotals,
    files: u64,
    next_progress: Instant,
}

impl Run<'_> {
    async fn queue_cluster(&mut self) -> Result<()> {
        let mut page = first_page(String::new());
        loop {
            let volumes = self.client.objects().list_volumes(None, &page).await?;
            if volumes.is_empty() {
                return Ok(());
            }
            for volume in volumes {
                unless_deleted(self.queue_volume(&volume.volume).await)?;
                page.start = volume.volume;
            }
        }
    }

    /// Follows no bucket link.
    async fn queue_volume(&mut self, volume: &str) -> Result<()> {
        let mut page = first_page(String::new());
        loop {
            let buckets = self.client.objects().list_buckets(volume, &page).await?;
            if buckets.is_empty() {
                return Ok(());
            }
            for bucket in buckets {
                if bucket.source_bucket().is_empty() {
                    unless_deleted(self.queue_prefix(volume, &bucket.bucket_name, "").await)?;
                }
                page.start = bucket.bucket_name;
            }
        }
    }

    /// In an object store, a path can be both a key and the prefix of others.
    async fn queue_path(&mut self, name: KeyName<'_>) -> Result<()> {
        let (volume, bucket, key) = (name.volume, name.bucket, name.key.trim_end_matches('/'));
        if key.is_empty() {
            return self.queue_prefix(volume, bucket, "").await.map(drop);
        }
        if key.split('/').next() == Some(".snapshot") {
            return Err(CliError::Argument(format!(
                "a snapshot cannot be rewritten: compact /{volume}/{bucket} instead"
            )));
        }
        if !self
            .queue_prefix(volume, bucket, &format!("{key}/"))
            .await?
        {
            self.client.objects().key_info(name).await?;
        }
        self.queue(volume, bucket, vec![key.to_owned()]).await
    }

    /// Returns whether any key has the prefix.
    async fn queue_prefix(&mut self, volume: &str, bucket: &str, prefix: &str) -> Result<bool> {
        let mut page = first_page(prefix.to_owned());
        loop {
            let (keys, more) = self
                .client
                .objects()
                .list_keys(volume, bucket, &page)
                .await?;
            let Some(last) = keys.last() else {
                return Ok(!page.start.is_empty());
            };
            page.start.clone_from(&last.key_name);
            let with_data = keys.into_iter().filter(|key| key.data_size > 0);
            self.queue(volume, bucket, with_data.map(|key| key.key_name).collect())
                .await?;
            if !more {
                return Ok(true);
            }
        }
    }

    async fn queue(&mut self, volume: &str, bucket: &str, keys: Vec<String>) -> Result<()> {
        let request = Request::Compact(CompactRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            keys,
        });
        let queued = self.client.call_om(request, |reply| match reply {
            Reply::Compact(reply) => Some(reply.files),
            _ => None,
        });
        self.files += u64::from(queued.await?);
        self.wait_for_queue(MAX_QUEUED).await
    }

    /// Prints the progress until at most `limit` requested tasks remain.
    async fn wait_for_queue(&mut self, limit: u64) -> Result<()> {
        loop {
            self.now = totals(self.client).await?;
            if Instant::now() >= self.next_progress {
                self.next_progress = Instant::now() + PROGRESS_INTERVAL;
                print_stderr(&format!(
                    "{}, tasks left {} ...",
                    self.summary(),
                    self.now.requested
                ));
            }
            if self.now.requested <= limit {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the growth of a counter of the whole cluster during this command.
    fn increase(&self, counter: fn(&GarbageTotals) -> u64) -> u64 {
        counter(&self.now).saturating_sub(counter(&self.before))
    }

    fn summary(&self) -> String {
        format!(
            "Files {}, rewritten {}, trimmed {}",
            self.files,
            rounded_size(self.increase(|it| it.rewritten)),
            rounded_size(self.increase(|it| it.trimmed))
        )
    }

    async fn finish(&self, as_json: bool) -> Result<()> {
        let failures = self.increase(|it| it.failures);
        if as_json {
            let report = json!({
                "files": self.files,
                "rewritten": self.increase(|it| it.rewritten),
                "trimmed": self.increase(|it| it.trimmed),
                "failures": failures,
                "garbage": self.now.garbage,
            });
            print_json(&report).await?;
        } else {
            let [before, now] = [self.before.garbage, self.now.garbage].map(rounded_size);
            let summary = self.summary();
            print_line(&format!(
                "{summary}\nGarbage in the cluster: {before} before, {now} now"
            ))
            .await?;
        }
        if failures > 0 {
            return Err(CliError::Failed(format!(
                "{failures} compaction tasks have failed: run `ozone doctor`, and see the log of the leading OM"
            )));
        }
        Ok(())
    }
}
