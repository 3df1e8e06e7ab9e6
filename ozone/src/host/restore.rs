//! `ozone init --restore`: the first host takes its SCM and its OM from backups.

use anyhow::{Result, bail, ensure};
use clap::Args;
use ozone_backup::Location;
use ozone_common::disk::RealDisk;
use ozone_common::version_file::VersionFile;

use super::credentials::{self, PENDING};
use super::files;
use super::service::Service;
use super::site::Host;

/// The name of this setup.
pub(super) const NAME: &str = "restore";
const SERVICES: [Service; 2] = [Service::Scm, Service::Om];

#[derive(Args)]
pub(super) struct RestoreArgs {
    /// After the loss of all managers: continues their cluster from the backups in this directory or S3 store.
    #[arg(long = "restore", value_name = "PLACE")]
    place: Option<String>,
    /// The backup of SCM or of the OM. Repeat it for both. Default: the newest.
    #[arg(long = "backup", value_name = "ID", requires = "place")]
    ids: Vec<String>,
}

impl RestoreArgs {
    pub(super) fn is_requested(&self) -> bool {
        self.place.is_some()
    }

    /// Checks that the backups exist, or that a new cluster would abandon no data. Changes nothing.
    pub(super) fn check(&self, host: &Host) -> Result<()> {
        let Some(place) = &self.place else {
            return check_no_data(host);
        };
        if let Some(name) = credentials::completed(host) {
            ensure!(
                name == NAME,
                "this host is already in a cluster: use `ozone admin backup restore`"
            );
            return Ok(());
        }
        let mut found = Vec::new();
        for series in Location::parse(place, &host.config)?.open()?.all_series()? {
            found.extend(series.list()?.into_iter().map(|backup| backup.info));
        }
        let remedy = format!("see `ozone admin backup list --from {place}`");
        for id in &self.ids {
            ensure!(
                found.iter().any(|it| it.id == *id),
                "there is no backup {id}: {remedy}"
            );
        }
        for service in SERVICES.map(|it| it.to_string()) {
            ensure!(
                found.iter().any(|it| it.service == service),
                "there is no backup of an {service}: {remedy}"
            );
        }
        Ok(())
    }

    /// Restores the servers that an interrupted run has not restored.
    pub(super) fn run(&self, host: &Host) -> Result<()> {
        let Some(place) = &self.place else {
            return Ok(());
        };
        for service in SERVICES.map(|it| it.to_string()) {
            let marker = host.dir.join(PENDING).join(format!("{service}-restored"));
            if marker.exists() {
                continue;
            }
            let mut command = host.ozone()?;
            command
                .args(["admin", "backup", "restore", &service, "--from", place])
                .args(self.ids.iter().filter(|id| id.starts_with(&service)))
                .stderr(std::io::stderr());
            let output = command.output()?;
            ensure!(
                output.status.success(),
                "cannot restore the {service} as the owner of {}: correct the cause, and repeat this command",
                host.dir.display()
            );
            // The other lines describe steps that this setup takes.
            let plan = String::from_utf8_lossy(&output.stdout);
            eprintln!("ozone: {}", plan.lines().next().unwrap_or_default());
            files::publish(&marker, "")?;
        }
        Ok(())
    }
}

fn check_no_data(host: &Host) -> Result<()> {
    let disks = host.disks()?;
    if let Some(disk) = disks.iter().find(|it| it.join("hdds/VERSION").exists())
        && VersionFile::read(&RealDisk, &ozone_scm::backed_up_dirs(&host.config)?.version)?
            .is_none()
    {
        bail!(
            "{} holds the data of a cluster whose SCM is not on this host: use `ozone join`, or `ozone init --restore` \
             if all its managers are lost",
            disk.display()
        );
    }
    Ok(())
}
