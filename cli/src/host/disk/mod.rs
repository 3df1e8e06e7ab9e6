//! `ozone disk`: changes the disks of this host's datanode. Only the datanode formats a disk, and no step erases one.

mod content;
mod health;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use ozone_common::report;
use ozone_config::{Config, DiskDir};
use ozone_disk::data_dir;
use serde_json::json;

use self::health::Health;
use super::account::{Account, Tier};
use super::backup_key::BackupKey;
use super::service::Service;
use super::site::{DISKS_KEY, Host, dir_setting, disk_setting, load};
use super::{control, files, fleet, preflight, settings, systemd};
use crate::output;

const DATANODE: &[Service] = &[Service::Datanode];
/// How long the datanode may refuse a disk. Until it has opened a new one, it reports the failure of the old one.
const REFUSAL_LIMIT: Duration = Duration::from_secs(30);

/// The subcommands of `ozone disk`.
#[derive(Subcommand)]
pub(crate) enum DiskCommand {
    /// Adds a disk to the datanode of this host, and restarts the datanode.
    Add {
        /// An empty directory on the mounted disk, such as /srv/3 or '[SSD]/srv/3'.
        dir: String,
        /// Restarts the datanode even if clients must wait for its data during the restart.
        #[arg(long)]
        force: bool,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Replaces a failed or drained disk of the datanode of this host.
    Replace {
        /// The directory of the old disk.
        old: PathBuf,
        /// The directory of the new disk, as for `ozone disk add`. Giving it restarts the datanode. Omit it if the new
        /// disk is mounted at OLD.
        new: Option<String>,
        /// Restarts the datanode even if clients must wait for its data during the restart.
        #[arg(long)]
        force: bool,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

/// A disk that is `listed` keeps its class, unless `text` names one.
fn parse_disk(text: &str, listed: &[DiskDir]) -> Result<DiskDir> {
    let disk = disk_setting(&text.parse()?)?;
    let kept = listed
        .iter()
        .find(|it| it.path == disk.path && !text.starts_with('['));
    Ok(kept.cloned().unwrap_or(disk))
}

/// `ozone disk`. Blocks.
pub(crate) fn run(command: &DiskCommand, config: Config) -> Result<()> {
    let host = Host::of(config).with_context(|| {
        format!("on a host that was configured by hand, edit {DISKS_KEY} instead")
    })?;
    host.select(DATANODE)?;
    preflight::check_writable(&host.conf_dir)?;
    let _lock = host.lock()?;
    // Another command may have changed the disks before this one had the lock.
    let host = Host::of(load(&host.site_file())?)?;
    let (old, named) = match command {
        DiskCommand::Add { dir, .. } => (None, Some(dir)),
        DiskCommand::Replace { old, new, .. } => {
            (Some(PathBuf::from(dir_setting(old)?)), new.as_ref())
        }
    };
    let listed = host.config.get_disks(DISKS_KEY)?;
    let named = named.map(|it| parse_disk(it, &listed)).transpose()?;
    let new = named
        .as_ref()
        .map(|it| it.path.clone())
        .or(old.clone())
        .unwrap_or_default();
    let disks = host.disks()?;
    if let Some(old) = &old {
        ensure!(
            disks.contains(old),
            "{} is no disk of this host: name one of {}",
            old.display(),
            host.config.get_str(DISKS_KEY)?
        );
    }
    let (DiskCommand::Add { force, json, .. } | DiskCommand::Replace { force, json, .. }) = command;
    let print = |is_changed: bool, text: String| {
        let replaced = old.as_ref().map(|it| it.to_string_lossy());
        let value =
            json!({ "disk": new.to_string_lossy(), "replaced": replaced, "changed": is_changed });
        output::either(*json, value, text)
    };
    let leaving = old.as_deref().filter(|old| *old != new.as_path());
    let changed = named.filter(|it| leaving.is_some() || !listed.contains(it));
    if let Some(disk) = changed {
        change_list(&host, leaving, &disk, *force)?;
    } else {
        let health = Health::of(&host);
        if is_in_service(&new, &health) {
            return print(
                false,
                format!(
                    "{} is already in service, and nothing was changed. Before you unmount it, run {}.",
                    new.display(),
                    drain_advice(&host, &new)
                ),
            );
        }
        admit_in_place(&host, &new, &health)?;
    }
    let mut text = format!("{} is in service.", new.display());
    if old.is_some() {
        text += "\nKeep the old disk until `ozone doctor` on a manager says \"healthy\".";
    }
    print(true, text)?;
    // Standard output may be JSON.
    if let Some(key) = BackupKey::ensure(&host.reloaded()?, None)?.filter(|it| it.is_new) {
        report!("{}", key.reveal()?);
    }
    Ok(())
}

/// Lets the datanode write to a directory that it already watches.
fn admit_in_place(host: &Host, dir: &Path, health: &Health) -> Result<()> {
    let own = host.account(Tier::Servers)?;
    // The datanode may be formatting a directory that it owns.
    if Account::owner_of(dir).ok().map(|it| it.uid) != Some(own.uid) {
        prepare(host, dir, health)?;
        warn_if_shared(host, dir, health)?;
    }
    control::start(host, DATANODE)?;
    await_service(host, dir)
}

/// Restarts the datanode with `disk`, which may only change its class, and without `old`.
fn change_list(host: &Host, old: Option<&Path>, disk: &DiskDir, force: bool) -> Result<()> {
    let (before, health) = (load(&host.host_file())?, Health::of(host));
    let (mut disks, new) = (before.get_disks(DISKS_KEY)?, disk.path.as_path());
    check_not_overridden(host, &disks)?;
    let working = old.filter(|old| !health.failed.contains_key(*old));
    let check_old = || working.map_or(Ok(()), |old| check_drained(host, old, new));
    check_old()?;
    settings::check_all(host, DATANODE)?;
    let listed = disks.iter().position(|it| it.path == new);
    let is_added = listed.is_none();
    if let Some(at) = listed {
        disks[at] = disk.clone();
    } else {
        check_place(host, new, &health)?;
        disks.push(disk.clone());
    }
    disks.retain(|it| Some(it.path.as_path()) != old);
    let names = Vec::from_iter(disks.iter().map(DiskDir::to_string));
    let after = before.with([(DISKS_KEY, names.join(","))])?;
    prepare(host, new, &health)?;
    if !force {
        fleet::stop::check(host, DATANODE)?;
    }

    control::stop(host, DATANODE)?;
    // The old disk could take a container until the stop.
    let outcome = check_old()
        .and_then(|()| start_with(host, &after))
        .and_then(|changed| check_not_overridden(&changed, &disks))
        .and_then(|()| await_service(host, new));
    let Err(error) = outcome else {
        return Ok(());
    };
    control::stop(host, DATANODE)?;
    if is_added && content::has_containers(new).unwrap_or(false) {
        // The new disk may have the only copy of a write by now.
        control::start(host, DATANODE)?;
        return Err(error);
    }
    if let Err(other) = start_with(host, &before) {
        control::start(host, DATANODE)?;
        return Err(other.context(error));
    }
    Err(error.context("the datanode was started with its previous disks"))
}

/// Writes the generated settings, and starts the datanode. Returns the host with these settings.
fn start_with(host: &Host, generated: &Config) -> Result<Host> {
    files::publish(&host.host_file(), &generated.to_site_file())?;
    let host = Host::of(load(&host.site_file())?)?;
    systemd::configure(&host)?;
    control::start(&host, DATANODE)?;
    Ok(host)
}

fn check_not_overridden(host: &Host, generated: &[DiskDir]) -> Result<()> {
    ensure!(
        host.config.get_disks(DISKS_KEY)? == generated,
        "{} overrides {DISKS_KEY}: move its value to {}, and repeat this command",
        host.site_file().display(),
        host.host_file().display()
    );
    Ok(())
}

fn drain_advice(host: &Host, dir: &Path) -> String {
    format!(
        "`ozone admin datanode drain-disk {} {} --wait` on a manager",
        host.address,
        dir.display()
    )
}

fn check_drained(host: &Host, old: &Path, new: &Path) -> Result<()> {
    let name = old.display();
    let has_data = content::has_containers(old).with_context(|| {
        format!("cannot tell whether {name} holds data: unmount it if it has failed")
    })?;
    ensure!(
        !has_data,
        "{name} holds data, perhaps its last copy: run `ozone disk add {}`, then {}, and repeat this command",
        new.display(),
        drain_advice(host, old)
    );
    Ok(())
}

/// Refuses a directory that overlaps a disk. One that seems to have no disk of its own must exist, and gets a warning.
fn check_place(host: &Host, dir: &Path, health: &Health) -> Result<()> {
    let (name, found) = (dir.display(), data_dir::existing(dir));
    ensure!(
        found == dir || Some(found) == dir.parent(),
        "the parent of {name} does not exist: mount the disk first"
    );
    let real = found.canonicalize()?.join(dir.strip_prefix(found)?);
    for mut disk in host.disks()? {
        // An access to a failed disk may hang.
        if !health.failed.contains_key(&disk) {
            disk = disk.canonicalize().unwrap_or(disk);
        }
        ensure!(
            !real.starts_with(&disk) && !disk.starts_with(&real),
            "{name} overlaps the disk {}: name a directory on the new disk",
            disk.display()
        );
    }
    ensure!(
        found == dir || !is_shared(host, dir, health)?,
        "{name} does not exist, and would be on the filesystem of / or of another disk: correct the name, or mount the disk \
         first. To use that filesystem, create the directory"
    );
    warn_if_shared(host, dir, health)
}

/// Whether `dir` seems to have no disk of its own.
fn is_shared(host: &Host, dir: &Path, health: &Health) -> Result<bool> {
    let pool = data_dir::pool(dir)?;
    let shares = |other: &Path| other.exists() && data_dir::pool(other).is_ok_and(|it| it == pool);
    let mut others = host.disks()?;
    others.retain(|it| it != dir && !health.failed.contains_key(it));
    Ok(shares(Path::new("/")) || others.iter().any(|it| shares(it)))
}

fn warn_if_shared(host: &Host, dir: &Path, health: &Health) -> Result<()> {
    if is_shared(host, dir, health)? {
        report!(
            "ozone: warning: {} is on the filesystem of / or of another disk: is the new disk mounted?",
            dir.display()
        );
    }
    Ok(())
}

/// Gives `dir` to the user of the datanode, unless it holds foreign data.
fn prepare(host: &Host, dir: &Path, health: &Health) -> Result<()> {
    preflight::check_writable(dir)?;
    content::check_not_foreign(dir, health.uuid.as_deref())?;
    let account = host.account(Tier::Servers)?;
    preflight::create_dir(dir, account)?;
    preflight::check_usable(dir, account)
}

fn is_in_service(dir: &Path, health: &Health) -> bool {
    health.is_registered && !health.failed.contains_key(dir) && content::is_formatted(dir)
}

fn await_service(host: &Host, dir: &Path) -> Result<()> {
    let mut refused_since: Option<Instant> = None;
    control::poll(&format!("the datanode to use {}", dir.display()), || {
        control::check_running(host, DATANODE)?;
        let health = Health::of(host);
        if let Some(reason) = health.failed.get(dir) {
            let waited = refused_since.get_or_insert_with(Instant::now).elapsed();
            ensure!(
                waited < REFUSAL_LIMIT,
                "the datanode does not use the disk: {reason}"
            );
        }
        Ok(is_in_service(dir, &health).then_some(()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_names_the_class_and_is_no_part_of_the_path() {
        let listed: [DiskDir; 1] = ["[SSD]/srv/1".parse().unwrap()];
        for (text, path, is_ssd) in [
            ("[SSD]/srv/2", "/srv/2", true),
            ("/srv/2", "/srv/2", false),
            ("/srv/1", "/srv/1", true),
            ("[DISK]/srv/1", "/srv/1", false),
        ] {
            let path = PathBuf::from(path);
            assert_eq!(parse_disk(text, &listed).unwrap(), DiskDir { path, is_ssd });
        }
    }
}
