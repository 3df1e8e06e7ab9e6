//! `ozone repair`: corrects the state of running servers.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use futures::future::LocalBoxFuture;
use ozone_client::Objects;
use ozone_client::objects::{KeyName, Page};
use ozone_common::waiting::Wait;
use ozone_config::Config;
use ozone_telemetry::request;

use crate::args::address::Address;
use crate::error::Result;
use crate::mount_path::cluster_path;
use crate::output::{exit, print_line};
use crate::shell::connect;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The arguments of `ozone repair`.
#[derive(Debug, Clone, Args)]
pub struct RepairArgs {
    #[command(subcommand)]
    server: Server,
}

#[derive(Debug, Clone, Subcommand)]
enum Server {
    /// Repairs the Ozone Manager
    #[command(subcommand)]
    Om(OmRepair),
}

#[derive(Debug, Clone, Subcommand)]
enum OmRepair {
    /// Recounts the usage of buckets and directories while they are in use (administrators only)
    Quota {
        /// Without this argument, the command starts the recount and waits until it has finished
        step: Option<Step>,
        /// Buckets as /VOLUME/BUCKET, separated by commas. Default: all
        #[arg(long, value_delimiter = ',')]
        buckets: Vec<String>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    Start,
    Status,
}

/// Runs the command. The exit codes are those of `ozone sh`.
pub fn run_repair(args: RepairArgs, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    let Server::Om(OmRepair::Quota { step, buckets }) = args.server;
    Box::pin(
        async move { exit(request::begin("repair", repair_quota(step, buckets, config)).await) },
    )
}

async fn repair_quota(step: Option<Step>, mut paths: Vec<String>, config: &Config) -> Result<()> {
    let client = connect(config).await?;
    let objects = client.objects();
    for path in &mut paths {
        *path = cluster_path(path, &client).await?;
    }
    if paths.is_empty() {
        paths = all_buckets(objects).await?;
    }
    let addresses = paths.iter().map(|path| Address::parse(path));
    let addresses: Vec<_> = addresses.collect::<Result<_>>()?;
    let buckets: Vec<_> = addresses
        .iter()
        .map(Address::bucket)
        .collect::<Result<_>>()?;
    for (volume, bucket) in buckets.iter().filter(|_| step != Some(Step::Status)) {
        objects.repair_quota(volume, bucket).await?;
    }
    if step == Some(Step::Start) {
        return print_line("Quota repair is started: see `ozone repair om quota status`.").await;
    }
    for (volume, bucket) in buckets {
        let _wait = Wait::begin(|| format!("the recount of /{volume}/{bucket}"));
        let state = loop {
            let found = objects
                .usage(KeyName {
                    volume,
                    bucket,
                    key: "",
                })
                .await?;
            match (found.recount_due, step) {
                (false, _) => break format!("corrected directories: {}", found.corrected),
                (true, Some(_)) => break "in progress".to_owned(),
                (true, None) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };
        print_line(&format!("/{volume}/{bucket} : {state}")).await?;
    }
    Ok(())
}

async fn all_buckets(objects: &Objects) -> Result<Vec<String>> {
    let (mut paths, mut volumes) = (Vec::new(), Page::default());
    loop {
        let found = objects.list_volumes(None, &volumes).await?;
        if found.is_empty() {
            return Ok(paths);
        }
        for info in found {
            let mut page = Page::default();
            loop {
                let buckets = objects.list_buckets(&info.volume, &page).await?;
                let Some(last) = buckets.last() else { break };
                page.start.clone_from(&last.bucket_name);
                let own = buckets
                    .iter()
                    .filter(|bucket| bucket.source_bucket.is_none());
                paths.extend(own.map(|bucket| format!("/{}/{}", info.volume, bucket.bucket_name)));
            }
            volumes.start = info.volume;
        }
    }
}
