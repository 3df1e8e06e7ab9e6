//! `ozone init --restore`: the first host takes its SCM and its OM from backups.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use clap::Args;
use ozone_backup::Location;
use ozone_common::report;
use ozone_disk::version_file::VersionFile;
use ozone_disk::{RealDisk, data_dir};

use super::credentials::{self, PENDING};
use super::files;
use super::service::Service;
use super::site::Host;
use crate::output;

const SERVICES: [Service; 2] = [Service::Scm, Service::Om];

#[derive(Args, Default)]
pub(super) struct RestoreArgs {
    /// Use this after the loss of all managers. Restores their cluster from the backups in this directory or S3 store.
    #[arg(long = "restore", value_name = "PLACE")]
    place: Option<String>,
    /// The SCM or OM backup to restore. Give the option twice to choose both. Default: the newest.
    #[arg(long = "backup", value_name = "ID", requires = "place")]
    ids: Vec<String>,
    /// Restores even if a later backup in the same place shows that keys, users, permissions or issuers were revoked since.
    #[arg(long, requires = "place")]
    undo_revocations: bool,
    /// Only checks the backups, and prints the plan.
    #[arg(long, requires = "place")]
    pub(super) dry_run: bool,
}

impl RestoreArgs {
    pub(super) fn is_requested(&self) -> bool {
        self.place.is_some()
    }

    /// Returns the name under which this setup is recorded.
    pub(super) fn setup_name(&self) -> String {
        match self.is_requested() {
            true => format!(
                "restore{}",
                SERVICES
                    .map(|it| self.id_of(it).unwrap_or_default())
                    .concat()
            ),
            false => "init".to_owned(),
        }
    }

    fn id_of(&self, service: Service) -> Option<&str> {
        let mut ids = self.ids.iter().map(String::as_str);
        ids.find(|id| id.starts_with(&service.to_string()))
    }

    pub(super) fn print_plan(&self, host: &Host) -> Result<()> {
        for service in SERVICES {
            let backup = self.id_of(service).unwrap_or("its newest backup");
            output::line(format_args!(
                "Would restore the {service} from {backup} into {}.",
                host.dir.display()
            ))?;
        }
        output::line("Would keep replaced directories, begin an epoch, and suspend deletion.")
    }

    /// Checks that usable backups exist, or that a new cluster would abandon no data. Changes nothing.
    pub(super) fn check(&self, host: &Host) -> Result<()> {
        let Some(place) = &self.place else {
            return check_no_data(host);
        };
        if let Some(name) = credentials::completed(host) {
            ensure!(
                name == self.setup_name(),
                "this host is already in a cluster: use `ozone admin backup restore`"
            );
            return Ok(());
        }
        let location = Location::parse(place, &host.config)?;
        let mut found = Vec::new();
        for series in location.open()?.all_series()? {
            found.extend(series.list()?.into_iter().map(|backup| backup.info));
        }
        let remedy = format!("see `ozone admin backup list --from {place}`");
        for id in &self.ids {
            ensure!(
                found.iter().any(|it| it.id == *id),
                "there is no backup {id}: {remedy}"
            );
        }
        ensure!(
            SERVICES.into_iter().filter_map(|it| self.id_of(it)).count() == self.ids.len(),
            "name at most one --backup of SCM and one of the OM"
        );
        let cluster = own_cluster(host)?;
        for service in SERVICES {
            let (id, service) = (self.id_of(service), service.to_string());
            ensure!(
                found.iter().any(|it| it.service == service),
                "there is no backup of an {service}: {remedy}"
            );
            // The restore itself prints the remarks.
            let (_, backup) = location.select(&service, id, cluster.as_deref(), &|_| ())?;
            if !self.undo_revocations {
                backup.check_revocations()?;
            }
        }
        Ok(())
    }

    /// Restores the servers that an interrupted run has not restored.
    pub(super) fn run(&self, host: &Host) -> Result<()> {
        let Some(place) = &self.place else {
            return Ok(());
        };
        for service in SERVICES {
            let (id, service) = (self.id_of(service), service.to_string());
            let marker = host.dir.join(PENDING).join(format!("{service}-restored"));
            if let Ok(restored) = std::fs::read_to_string(&marker) {
                ensure!(
                    restored == id.unwrap_or_default(),
                    "the {service} is already restored from another backup: repeat the earlier command, and then use `ozone admin backup restore`"
                );
                continue;
            }
            let mut command = host.ozone()?;
            command
                .args(["admin", "backup", "restore", &service, "--from", place])
                .args(id)
                .args(self.undo_revocations.then_some("--undo-revocations"))
                .stderr(std::io::stderr());
            let output = command.output()?;
            ensure!(
                output.status.success(),
                "cannot restore the {service} as the owner of {}: correct the cause, and repeat this command",
                host.dir.display()
            );
            // The other lines describe steps that this setup takes.
            let plan = String::from_utf8_lossy(&output.stdout);
            report!("ozone: {}", plan.lines().next().unwrap_or_default());
            files::publish(&marker, id.unwrap_or_default())?;
        }
        Ok(())
    }
}

/// Returns the cluster id of this host's SCM, if it is formatted.
pub(super) fn own_cluster(host: &Host) -> Result<Option<String>> {
    let dir = ozone_scm::backed_up_dirs(&host.config)?.version;
    Ok(VersionFile::read(&RealDisk, &dir)?.map(|it| it.cluster_id))
}

/// Returns a disk of this host that a datanode has formatted.
pub(super) fn used_disk(host: &Host) -> Result<Option<PathBuf>> {
    let mut disks = host.disks()?.into_iter();
    Ok(disks.find(|it| data_dir::is_formatted(it)))
}

fn check_no_data(host: &Host) -> Result<()> {
    if let Some(disk) = used_disk(host)?
        && own_cluster(host)?.is_none()
    {
        bail!(
            "{} holds the data of a cluster whose SCM is not on this host: use `ozone join`, or `ozone init --restore` \
             if all its managers are lost",
            disk.display()
        );
    }
    Ok(())
}
