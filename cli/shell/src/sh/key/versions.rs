//! `ozone sh key versions` and `restore`, and the option `--version-id`.

use ozone_client::objects::{ListRequest, VersionsRequest};
use ozone_client::wire::om::ListedObject;
use ozone_client::wire::version::VersionId;
use serde::Serialize;

use super::Target;
use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::output::json::Instant;
use crate::output::{Format, print_line, print_stderr};
use crate::sh::page::{ListOptions, PAGE_SIZE};
use crate::shell::Shell;

/// A key, or one of its versions.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct VersionTarget {
    #[command(flatten)]
    pub(super) key: Target,
    /// Use this version of the key, as `key versions` shows it
    #[arg(long, value_name = "ID")]
    pub(super) version_id: Option<VersionId>,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Versions {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET[/KEY]
    #[arg(value_name = "URI")]
    uri: String,
    #[command(flatten)]
    options: ListOptions,
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    key: Target,
    /// The version to copy
    #[arg(long, value_name = "ID")]
    version_id: VersionId,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct VersionView<'a> {
    name: &'a str,
    version_id: &'a str,
    latest: bool,
    delete_marker: bool,
    data_size: u64,
    modification_time: Instant,
    owner: &'a str,
}

impl<'a> From<&'a ListedObject> for VersionView<'a> {
    fn from(entry: &'a ListedObject) -> Self {
        Self {
            name: entry.key(),
            version_id: entry.version_id(),
            latest: entry.is_latest(),
            delete_marker: entry.is_delete_marker(),
            data_size: entry.size(),
            modification_time: Instant(entry.modification_time()),
            owner: entry.owner(),
        }
    }
}

impl VersionTarget {
    pub(super) async fn address(&self, shell: &Shell<'_>) -> Result<Address> {
        Ok(self.key.address(shell).await?.with_version(self.version_id))
    }
}

impl Versions {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let (name, mut left) = (address.parts(), self.options.limit()?);
        let prefix = match (name.key, self.options.prefix) {
            ("", prefix) => address.bucket().map(|_| prefix)?,
            (key, prefix) if prefix.is_empty() => key.to_owned(),
            _ => {
                return Err(CliError::Argument(
                    "name either a key or a prefix".to_owned(),
                ));
            }
        };
        let keys = ListRequest {
            prefix,
            after: self.options.start,
            ..Default::default()
        };
        let mut request = VersionsRequest {
            keys,
            after_version: None,
        };
        let objects = shell.client(&address).await?.objects();
        let mut listing = self.format.listing();
        while left > 0 {
            request.keys.limit = left.min(PAGE_SIZE) as u32;
            let mut page = objects
                .list_versions(name.volume, name.bucket, &request)
                .await?;
            let count = page.objects.len();
            page.objects
                .retain(|it| name.key.is_empty() || it.key() == name.key);
            let views: Vec<_> = page.objects.iter().map(VersionView::from).collect();
            listing.print(views).await?;
            if page.objects.len() < count || !request.advance(&page) {
                return listing.end().await;
            }
            left = left.saturating_sub(count as u64);
        }
        listing.end().await?;
        print_stderr("More entries may follow. Use --length (-l) or --all (-a) to list them.");
        Ok(())
    }
}

impl Restore {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = self.key.address(shell).await?;
        let objects = shell.client(&address).await?.objects();
        let copy = objects
            .restore_version(address.key()?, self.version_id)
            .await?;
        let id = copy
            .version_id
            .unwrap_or_else(|| VersionId::Null.to_string());
        print_line(&format!("Restored as version {id}")).await
    }
}
