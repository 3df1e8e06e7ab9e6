//! `ozone om --recover` and `ozone scm --recover`: make a surviving server the only member of its group.

use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::config::Config;
use ozone_common::disk::{RealDisk, keep_copy, kept_path};
use ozone_om::store::storage_dirs::StorageDirs;
use ozone_raft::{LogPosition, Survivor};

use crate::output;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Blocks.
pub(crate) fn om(config: &Config, dry_run: bool) -> Result<()> {
    let survivor = ozone_om::server::survivor(config, &RealDisk, None)?;
    recover("om", &survivor, dry_run, |reason| {
        Ok(StorageDirs::from_config(config)?.request_epoch(&RealDisk, reason)?)
    })
}

/// Blocks.
pub(crate) fn scm(config: &Config, dry_run: bool) -> Result<()> {
    let survivor = ozone_scm::survivor(config, &RealDisk, None)?;
    recover("scm", &survivor, dry_run, |reason| {
        Ok(ozone_scm::request_epoch(config, reason)?)
    })
}

fn recover(
    service: &str,
    survivor: &Survivor,
    dry_run: bool,
    request_epoch: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    let (name, now_ms) = (service.to_uppercase(), SystemClock::new().wall_ms());
    let LogPosition { term, index } = check(&name, survivor)?;
    if let Some(cause) = survivor.fence(&RealDisk)? {
        output::line(format_args!(
            "Warning: this {name} is fenced, because {cause}. The others have changes that it lacks."
        ))?;
    }
    output::line(format_args!(
        "This {name} becomes the only member, and the others are fenced.\n\
         Its log ends in term {term} with entry {index}. Changes that only the others have are lost.\n\
         A new epoch begins, and the deletion of blocks is suspended."
    ))?;
    let dirs = [survivor.database.clone(), survivor.log_dir()];
    for dir in &dirs {
        output::line(format_args!(
            "A copy is kept in {}",
            kept_path(dir, now_ms).display()
        ))?;
        if !dry_run {
            keep_copy(&RealDisk, dir, now_ms)
                .with_context(|| format!("cannot copy {}", dir.display()))?;
        }
    }
    if dry_run {
        return output::line("Dry run: nothing was changed.");
    }
    // In this order, so that an interrupted command cannot lead to a recovery without an epoch.
    request_epoch(&format!("a surviving {name} was made the only member"))?;
    survivor.force(&RealDisk, now_ms)?;
    print_next_steps(service)
}

pub(crate) fn print_next_steps(service: &str) -> Result<()> {
    let name = service.to_uppercase();
    output::line(format_args!(
        "Done. Next:\n\
         1. Start this {name}, and the other services if they have stopped. If an upgrade is pending, run `ozone admin upgrade finalize`.\n\
         2. Run `ozone admin fsck`, and then `ozone admin fsck --accept-losses`.\n\
         3. Add the other {name}s: see \"Adding the other members\" in docs/operations/disaster-recovery.md."
    ))
}

/// Returns the end of the log. Fails if the survivor is empty, or another member runs.
fn check(name: &str, survivor: &Survivor) -> Result<LogPosition> {
    let last = survivor.last_entry(&RealDisk)?;
    let Some(last) = last.filter(|_| survivor.database.exists()) else {
        bail!(
            "this {name} has no log in {}, or no database in {}: recover one that has both, or run `ozone admin backup restore`",
            survivor.log_dir().display(),
            survivor.database.display()
        );
    };
    if let Some(address) = survivor.others.iter().find(|address| listens(address)) {
        bail!(
            "another {name} runs at {address}: if a majority has its data, start this {name} without --recover; otherwise stop all {name}s first"
        );
    }
    Ok(last)
}

pub(crate) fn listens(address: &str) -> bool {
    let mut resolved = address.to_socket_addrs().into_iter().flatten();
    resolved.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}
