//! The key of the backups that a sole manager copies to a data disk.

use anyhow::Result;
use ozone_backup::Location;
use ozone_common::rng::{OsRng, Rng};
use ozone_config::scm_nodes;

use super::account::Tier;
use super::files;
use super::site::Host;
use crate::output;

/// Creates the key if the host can use one, and shows it to the operator. The servers make no copies without it.
pub(super) fn offer(host: &Host) -> Result<()> {
    let dirs = ozone_scm::backed_up_dirs(&host.config)?;
    let own = Location::configured(&host.config, &dirs)?;
    // The operator already has a key that is in the configuration.
    if own.key_file().is_some() || scm_nodes(&host.config)?.len() > 1 {
        return Ok(());
    }
    let places = own.on_data_disks(&dirs);
    let Some((place, file)) = places.iter().find_map(|it| Some((it, it.key_file()?))) else {
        return Ok(());
    };
    if !file.try_exists()? {
        let mut key = [0; 32];
        OsRng.fill(&mut key);
        let owner = host.account(Tier::Servers)?;
        files::replace(file, &format!("{}\n", hex::encode(key)), Some(owner))?;
    }
    output::line(format_args!(
        "\nUntil another manager joins, {place} gets an encrypted copy of the backups. Keep its key outside this host. \
         You need it if the disk of {} fails:\n  {}",
        host.dir.display(),
        std::fs::read_to_string(file)?.trim()
    ))
}
