//! `ozone sh snapshot versions`.

use ozone_client::snapshot_search::FileVersion;
use serde::Serialize;

use crate::error::{CliError, Result};
use crate::output::Format;
use crate::output::json::Instant;
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Versions {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET/KEY
    #[arg(value_name = "URI")]
    uri: String,
    #[command(flatten)]
    format: Format,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VersionView {
    key: String,
    data_size: u64,
    modification_time: Instant,
    snapshots: Vec<String>,
    current: bool,
}

impl From<FileVersion> for VersionView {
    fn from(version: FileVersion) -> Self {
        let since_1970 = version.row.mtime_ns.cast_signed().max(0).cast_unsigned();
        Self {
            key: version.key,
            data_size: version.row.size,
            modification_time: Instant(since_1970 / 1_000_000),
            snapshots: version.snapshots,
            current: version.is_current,
        }
    }
}

impl Versions {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let key = address.key()?;
        let client = shell.client(&address).await?;
        let versions = client.namespace().file_versions(key).await?;
        if versions.is_empty() {
            return Err(CliError::Argument(format!(
                "{} is a file neither in the bucket nor in its snapshots: name the present or the last path of a file",
                self.uri
            )));
        }
        let views: Vec<_> = versions.into_iter().map(VersionView::from).collect();
        self.format.print(&views).await
    }
}
