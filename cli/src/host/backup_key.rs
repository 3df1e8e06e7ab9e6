//! The key of the backups that a sole manager copies to a data disk. The servers make no copies without it.

use std::path::PathBuf;

use anyhow::Result;
use ozone_backup::Location;
use ozone_common::rng::{OsRng, Rng};
use ozone_config::scm_nodes;

use super::account::Tier;
use super::files;
use super::service::Service;
use super::site::Host;

/// The key of a host that makes such copies.
pub(super) struct BackupKey {
    pub(super) file: PathBuf,
    /// Whether the file has just been written.
    pub(super) is_new: bool,
    /// Tells the operator to keep the key, and ends where that is named.
    pub(super) advice: String,
}

impl BackupKey {
    /// Stores `given`, or else creates a key unless there is one. Returns `None` if the host has no use for it.
    pub(super) fn ensure(host: &Host, given: Option<&str>) -> Result<Option<Self>> {
        if !host.runs(Service::Scm) || scm_nodes(&host.config)?.len() > 1 {
            return Ok(None);
        }
        let dirs = ozone_scm::backed_up_dirs(&host.config)?;
        let own = Location::configured(&host.config, &dirs)?;
        // The operator already has a key that is in the configuration.
        if own.key_file().is_some() {
            return Ok(None);
        }
        let Some((place, file)) = own
            .on_data_disks(&dirs)
            .next()
            .zip(own.key_file_of_copies())
        else {
            return Ok(None);
        };
        let is_new = !file.try_exists()?;
        if is_new || given.is_some() {
            let mut random = [0; 32];
            OsRng.fill(&mut random);
            let key = given.map_or_else(|| hex::encode(random), str::to_owned);
            let owner = host.account(Tier::Servers)?;
            files::replace(&file, &format!("{key}\n"), Some(owner))?;
        }
        let advice = format!(
            "Until another manager joins, {place} gets an encrypted copy of the backups. Keep its key outside this host. \
             You need it if the disk of {} fails:",
            host.dir.display()
        );
        Ok(Some(Self {
            file,
            is_new,
            advice,
        }))
    }

    /// Returns the advice with the key itself.
    pub(super) fn reveal(&self) -> Result<String> {
        let key = std::fs::read_to_string(&self.file)?;
        Ok(format!("\n{}\n  {}", self.advice, key.trim()))
    }
}

/// Returns the path that the key has or would have.
pub(super) fn file(host: &Host) -> Result<Option<PathBuf>> {
    let dirs = ozone_scm::backed_up_dirs(&host.config)?;
    Ok(Location::configured(&host.config, &dirs)?.key_file_of_copies())
}
