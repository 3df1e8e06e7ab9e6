//! Recursive deletion of volumes and buckets.

use std::io::BufRead;

use ozone_client::Objects;
use ozone_client::objects::{BucketName, KeyName, Page, VersionsRequest};
use ozone_client::wire::om::BucketInfo;
use ozone_client::wire::settings::Versioning;
use ozone_client::wire::version;

use crate::error::{CliError, Result};
use crate::output::{print, print_line};
use crate::sh::page::{PAGE_SIZE, Pages};

/// Options for recursive deletion.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct RecursiveOptions {
    /// Delete all contents as well
    #[arg(short, long)]
    recursive: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl RecursiveOptions {
    /// Returns whether to delete recursively, or `None` if the user declines at the prompt. `kind` is "volume" or
    /// "bucket".
    pub(crate) async fn confirm(&self, kind: &str) -> Result<Option<bool>> {
        if !self.recursive || self.yes {
            return Ok(Some(self.recursive));
        }
        let warning = match kind {
            "volume" => "no trash for FSO buckets.\nDelay is expected running this command.",
            _ => "deleted keys won't move to trash.",
        };
        let prompt = format!(
            "This command will delete {kind} recursively.\nThere is no recovery option after using \
             this command, and {warning}\nEnter 'yes' to proceed: "
        );
        print(&prompt).await?;
        let answer = tokio::task::spawn_blocking(|| {
            let mut line = String::new();
            std::io::stdin().lock().read_line(&mut line).map(|_| line)
        });
        let answer = answer.await.map_err(|_| CliError::Panicked)?;
        let answer = answer.map_err(CliError::Input)?;
        if answer.is_empty() {
            let remedy = "no answer on standard input: confirm with --yes";
            return Err(CliError::Argument(remedy.to_owned()));
        }
        if answer.trim().eq_ignore_ascii_case("yes") {
            return Ok(Some(true));
        }
        print_line("Operation cancelled.").await?;
        Ok(None)
    }
}

pub(crate) fn is_link(bucket: &BucketInfo) -> bool {
    bucket.source_bucket.is_some()
}

/// Deletes all keys, versions and drafts of a bucket, each directory tree in one request. Fails if the bucket has snapshots.
pub(crate) async fn empty_bucket(objects: &Objects, volume: &str, bucket: &str) -> Result<()> {
    objects
        .check_no_snapshots(BucketName { volume, bucket })
        .await?;
    // After an error, the deletion of the bucket names the drafts.
    let drafts = objects.namespace().list_drafts(volume, bucket, "").await;
    for draft in drafts.unwrap_or_default() {
        objects
            .namespace()
            .delete_draft((volume, bucket), &draft)
            .await?;
    }
    if objects
        .bucket_setting::<Versioning>(volume, bucket)
        .await?
        .is_some()
    {
        delete_versions(objects, volume, bucket).await?;
    } else {
        delete_keys(objects, volume, bucket).await?;
    }
    Ok(objects.delete_unpublished(volume, bucket).await?)
}

async fn delete_keys(objects: &Objects, volume: &str, bucket: &str) -> Result<()> {
    let page = Page {
        limit: PAGE_SIZE as u32,
        ..Page::default()
    };
    loop {
        let (keys, _) = objects.list_keys(volume, bucket, &page).await?;
        if keys.is_empty() {
            return Ok(());
        }
        let mut deleted_dir: Option<&str> = None;
        for info in &keys {
            let key = info.key_name.as_str();
            if deleted_dir.is_some_and(|directory| key.starts_with(directory)) {
                continue;
            }
            let name = KeyName {
                volume,
                bucket,
                key,
            };
            objects.delete_tree(name).await?;
            deleted_dir = (!info.is_file() && key.ends_with('/')).then_some(key);
        }
    }
}

async fn delete_versions(objects: &Objects, volume: &str, bucket: &str) -> Result<()> {
    let mut request = VersionsRequest::default();
    loop {
        let page = objects.list_versions(volume, bucket, &request).await?;
        // The oldest go first, so that none of a page becomes current.
        let addresses: Vec<_> = page
            .objects
            .iter()
            .rev()
            .filter_map(|it| Some(version::address(it.key(), it.version_id().parse().ok()?)))
            .collect();
        if !addresses.is_empty() {
            objects.delete_objects(volume, bucket, addresses).await?;
        }
        if !request.advance(&page) {
            return Ok(());
        }
    }
}

/// Deletes all buckets of a volume with their keys. Deletes nothing if any bucket has snapshots. Links are removed
/// without touching their source buckets.
pub(crate) async fn empty_volume(objects: &Objects, volume: &str) -> Result<()> {
    each_bucket(objects, volume, async |info| {
        let bucket = &*info.bucket_name;
        match is_link(info) {
            true => Ok(()),
            false => Ok(objects
                .check_no_snapshots(BucketName { volume, bucket })
                .await?),
        }
    })
    .await?;
    each_bucket(objects, volume, async |info| {
        let bucket = &*info.bucket_name;
        if !is_link(info) {
            empty_bucket(objects, volume, bucket).await?;
        }
        Ok(objects.delete_bucket(volume, bucket).await?)
    })
    .await
}

async fn each_bucket(
    objects: &Objects,
    volume: &str,
    work: impl AsyncFn(&BucketInfo) -> Result<()>,
) -> Result<()> {
    let mut pages = Pages::all();
    while let Some(page) = pages.next() {
        let buckets = objects.list_buckets(volume, &page).await?;
        let last = buckets.last().map(|bucket| bucket.bucket_name.as_str());
        pages.advance(buckets.len(), last);
        for bucket in buckets {
            work(&bucket).await?;
        }
    }
    Ok(())
}
