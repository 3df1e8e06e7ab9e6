//! `ozone admin datanode drain-disk`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use ozone_common::report;
use ozone_common::units::rounded_size;
use ozone_proto::scm::{DrainDiskRequest, StorageReport};

use super::target::{Admin, call};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the datanode gets to confirm the command.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args)]
pub(super) struct DrainDiskArgs {
    /// A UUID, or a host with an optional port.
    datanode: String,
    /// A directory of hdds.datanode.dir, or its storage id.
    disk: String,
    /// Shows the progress until the disk is empty.
    #[arg(long, conflicts_with = "cancel")]
    wait: bool,
    /// Returns the disk to service.
    #[arg(long)]
    cancel: bool,
}

pub(super) fn describe(disk: &StorageReport) -> String {
    let dir = &disk.location;
    match &disk.drain {
        None => format!("{dir} is in service"),
        Some(drain) if drain.containers == 0 => format!("{dir} is drained and can be removed"),
        Some(drain) => {
            let separator = if drain.obstacle.is_empty() { "" } else { "; " };
            format!(
                "{dir} is draining: {} left in {} containers{separator}{}",
                rounded_size(disk.used),
                drain.containers,
                drain.obstacle
            )
        }
    }
}

pub(super) async fn run(args: DrainDiskArgs, admin: &Admin) -> Result<()> {
    let DrainDiskArgs {
        datanode,
        disk,
        wait,
        cancel,
    } = args;
    let mut request = DrainDiskRequest {
        datanode,
        disk,
        cancel,
        dry_run: false,
    };
    let (start, mut shown) = (Instant::now(), String::new());
    loop {
        let disk = call!(admin.drain_disk(request))?;
        if disk.drain.is_none() == cancel {
            request.dry_run = true;
            let text = describe(&disk);
            if !wait || disk.drain.is_some_and(|it| it.containers == 0) {
                return admin.confirm(&text);
            }
            if text != shown {
                report!("{text}");
                shown = text;
            }
        } else {
            ensure!(!request.dry_run, "the drain was cancelled");
            ensure!(
                start.elapsed() < CONFIRMATION_TIMEOUT,
                "the datanode has not confirmed the command: see its log"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
