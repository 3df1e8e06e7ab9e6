//! `ozone sh snapshot`.

mod delete;
mod diff;
mod hold;
pub(super) mod restore;
mod schedule;
mod sizes;
mod versions;
mod view;

use clap::Subcommand;
use ozone_client::objects::{BucketName, NewSnapshot};

use self::delete::Delete;
use self::diff::{Diff, ListDiff};
use self::hold::{Hold, HoldName};
use self::restore::Restore;
use self::schedule::ScheduleCommand;
use self::sizes::Sizes;
use crate::args::address::Address;
use crate::error::Result;
use crate::output::{Listing, print_json, print_line};
use crate::sh::page::ListOptions;
use crate::shell::Shell;

/// Snapshot commands.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot of a bucket
    Create(Create),
    /// List the snapshots of a bucket as JSON
    #[command(visible_alias = "ls")]
    List(List),
    /// Show a snapshot as JSON
    Info(Named),
    /// Delete a snapshot
    Delete(Delete),
    /// Rename a snapshot
    Rename(Rename),
    /// Restore a file, a directory or a bucket to its state in a snapshot
    Restore(Restore),
    /// Protect a snapshot from deletion, until the hold is released or until a date
    Hold(Hold),
    /// Remove a hold from a snapshot
    Release(HoldName),
    /// Take and delete the snapshots of a bucket automatically
    #[command(subcommand)]
    Schedule(ScheduleCommand),
    /// List the distinct versions of a file in the snapshots
    Versions(versions::Versions),
    /// Show the changes between two snapshots, or since a snapshot
    #[command(visible_alias = "snapshotDiff")]
    Diff(Diff),
    /// List snapshot diff jobs as JSON
    #[command(name = "listDiff", aliases = ["listDiffJob", "lsDiff", "lsDiffJob"])]
    ListDiff(ListDiff),
}

/// The bucket that holds the snapshots.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Target {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "URI")]
    uri: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Create {
    #[command(flatten)]
    target: Target,
    /// Snapshot name (default: generated from the current time)
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Do not flush the changes buffered by mounts; the snapshot may miss them
    #[arg(long)]
    no_flush: bool,
    /// Print the name and path of the new snapshot
    #[arg(long)]
    verbose: bool,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct List {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    options: ListOptions,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Named {
    #[command(flatten)]
    target: Target,
    /// Snapshot name
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Rename {
    #[command(flatten)]
    target: Target,
    /// Current snapshot name
    #[arg(value_name = "OLD")]
    old: String,
    /// New snapshot name
    #[arg(value_name = "NEW")]
    new: String,
}

impl SnapshotCommand {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        match self {
            Self::Create(create) => create.run(shell).await,
            Self::List(list) => list.run(shell).await,
            Self::Info(named) => named.info(shell).await,
            Self::Delete(delete) => delete.run(shell).await,
            Self::Versions(versions) => versions.run(shell).await,
            Self::Rename(rename) => rename.run(shell).await,
            Self::Hold(hold) => hold.run(shell).await,
            Self::Release(hold) => hold.release(shell).await,
            Self::Schedule(command) => command.run(shell).await,
            Self::Restore(restore) => restore.run(shell).await,
            Self::Diff(diff) => diff.run(shell).await,
            Self::ListDiff(list) => list.run(shell).await,
        }
    }
}

impl Target {
    async fn address(&self, shell: &Shell<'_>) -> Result<Address> {
        shell.address(&self.uri).await
    }
}

fn bucket_of(address: &Address) -> Result<BucketName<'_>> {
    let (volume, bucket) = address.bucket()?;
    Ok(BucketName { volume, bucket })
}

impl Create {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        let new = NewSnapshot {
            name: self.name.as_deref().unwrap_or_default(),
            no_flush: self.no_flush,
        };
        let created = objects.create_snapshot(bucket, new).await?;
        if !self.verbose {
            return Ok(());
        }
        let (name, path) = (created.name(), created.snapshot_path());
        print_line(&format!("Created snapshot '{name}' under '{path}'.")).await
    }
}

impl List {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let mut pages = self.options.pages()?;
        let objects = shell.client(&address).await?.objects();
        let mut listing = Listing::default();
        let mut sizes = Sizes::of_listing(objects, bucket);
        while let Some(page) = pages.next() {
            let snapshots = objects.list_snapshots(bucket, &page).await?;
            pages.advance(snapshots.len(), snapshots.last().map(|last| last.name()));
            let mut views = Vec::new();
            for info in snapshots {
                views.push(sizes.describe(info).await);
            }
            listing.print(views).await?;
        }
        listing.end().await
    }
}

impl Named {
    async fn info(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        let info = objects.info_snapshot(bucket, &self.name).await?;
        print_json(&Sizes::of_one(objects, bucket).describe(info).await).await
    }
}

impl Rename {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.target.address(shell).await?;
        let bucket = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        Ok(objects
            .rename_snapshot(bucket, &self.old, &self.new)
            .await?)
    }
}
