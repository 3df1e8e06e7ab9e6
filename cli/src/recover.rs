//! `ozone om --recover` and `ozone scm --recover`: make a surviving server the only member of its group. `--reset`
//! lets the others join it.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::units::rounded_size;
use ozone_config::Config;
use ozone_disk::version_file::VersionFile;
use ozone_disk::{RealDisk, keep_copy, kept_path, set_aside};
use ozone_om::store::storage_dirs::StorageDirs;
use ozone_raft::{LogPosition, Survivor, replaced_copies};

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
    print_copies(survivor)?;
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

/// Blocks.
pub(crate) fn reset_om(config: &Config, dry_run: bool) -> Result<()> {
    check_formatted("om", &StorageDirs::from_config(config)?.current())?;
    let member = ozone_om::server::survivor(config, &RealDisk, None)?;
    reset("om", &member, dry_run)
}

/// Blocks.
pub(crate) fn reset_scm(config: &Config, dry_run: bool) -> Result<()> {
    check_formatted("scm", &ozone_scm::backed_up_dirs(config)?.version)?;
    let member = ozone_scm::survivor(config, &RealDisk, None)?;
    reset("scm", &member, dry_run)
}

/// The server's own error would recommend `--init`, which begins another group.
fn check_formatted(service: &str, version_dir: &Path) -> Result<()> {
    if VersionFile::read(&RealDisk, version_dir)?.is_none() {
        bail!(
            "{} has no VERSION file, so there is no member to reset: run `ozone {service} --bootstrap`, or `ozone join` with a new token",
            version_dir.display()
        );
    }
    Ok(())
}

/// Sets the directories of a member aside.
fn reset(service: &str, member: &Survivor, dry_run: bool) -> Result<()> {
    let (name, now_ms) = (service.to_uppercase(), SystemClock::new().wall_ms());
    if member.database.exists()
        && member.fence(&RealDisk)?.is_none()
        && !member.others.iter().any(|it| listens(it))
    {
        bail!(
            "this {name} is not fenced and no other {name} runs, so it may have the only copy: start the others first, or run `ozone {service} --recover`"
        );
    }
    output::line(format_args!(
        "This {name} becomes empty, and can then join its group as a new member.\n\
         Changes and keys that only it has remain only in the kept directories."
    ))?;
    print_copies(member)?;
    // `VERSION` goes last, so that an interrupted command can be repeated.
    let mut dirs = vec![member.database.clone(), member.log_dir()];
    dirs.extend(member.identity.clone());
    dirs.dedup();
    for dir in dirs.iter().filter(|dir| dir.exists()) {
        output::line(format_args!(
            "Keeps the old directory as {}",
            kept_path(dir, now_ms).display()
        ))?;
        if !dry_run {
            set_aside(&RealDisk, dir, now_ms)
                .with_context(|| format!("cannot rename {}", dir.display()))?;
        }
    }
    if dry_run {
        return output::line("Dry run: nothing was changed.");
    }
    output::line(format_args!(
        "Done. Next, run `ozone {service} --bootstrap`.\n\
         On a host from `ozone init` or `ozone join`, run `ozone join` with a new token instead."
    ))
}

/// Describes each copy that an earlier command has kept. Blocks.
fn copies(member: &Survivor) -> Vec<String> {
    let mut dirs = vec![member.storage_dir.clone()];
    dirs.extend(
        member
            .identity
            .iter()
            .flat_map(|dir| dir.ancestors().take(2))
            .map(PathBuf::from),
    );
    let describe = |(path, bytes): (PathBuf, u64)| {
        format!(
            "An earlier copy takes {} in {}: remove it once you no longer need it.",
            rounded_size(bytes),
            path.display()
        )
    };
    replaced_copies(&RealDisk, &dirs)
        .into_iter()
        .map(describe)
        .collect()
}

/// Blocks.
pub(crate) fn print_copies(member: &Survivor) -> Result<()> {
    copies(member).into_iter().try_for_each(output::line)
}

/// Blocks.
pub(crate) fn log_copies(member: &Survivor) {
    for copy in copies(member) {
        tracing::warn!("{copy}");
    }
}

pub(crate) fn print_next_steps(service: &str) -> Result<()> {
    let name = service.to_uppercase();
    output::line(format_args!(
        "Done. Next:\n\
         1. Start this {name}, and the other services if they have stopped.\n\
         2. Run `ozone admin fsck`, and then `ozone admin fsck --accept-losses`.\n\
         3. Add the other {name}s: see \"Adding the other members\" in docs/operations/recovery.md."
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
