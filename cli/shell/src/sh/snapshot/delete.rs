//! `ozone sh snapshot delete`.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish};
use serde::Serialize;

use super::{Named, bucket_of};
use crate::error::Result;
use crate::output::print_json;
use crate::shell::Shell;

const SPINNER_TICK: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    snapshot: Named,
    /// Delete nothing, and print the space that the deletion would free as JSON
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DryRunView {
    freed_bytes: u64,
    freed_replicated_bytes: u64,
    whole_blocks: u64,
    compacted_bytes: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    holds: Vec<String>,
}

impl Delete {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let (address, name) = (
            self.snapshot.target.address(shell).await?,
            &self.snapshot.name,
        );
        let bucket = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        if !self.dry_run {
            return Ok(objects.delete_snapshot(bucket, name).await?);
        }
        let holds = objects.info_snapshot(bucket, name).await?.holds;
        let spinner = ProgressBar::new_spinner()
            .with_message("Counting blocks, after the purge of deleted files")
            .with_finish(ProgressFinish::AndClear);
        spinner.enable_steady_tick(SPINNER_TICK);
        let freed = objects.measure_snapshot(bucket, name).await?;
        drop(spinner);
        print_json(&DryRunView {
            freed_bytes: freed.bytes,
            freed_replicated_bytes: freed.replicated_bytes,
            whole_blocks: freed.blocks,
            compacted_bytes: freed.trimmed_bytes,
            holds: holds.into_iter().map(|hold| hold.name).collect(),
        })
        .await
    }
}
