//! `ozone admin backup restore`. All functions block.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use ozone_backup::{Location, Restore};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::report;
use ozone_config::Config;
use ozone_disk::version_file::VersionFile;
use ozone_disk::{RealDisk, kept_path};
use ozone_om::store::storage_dirs::StorageDirs;

use crate::{output, recover};

#[derive(Args)]
pub(crate) struct RestoreArgs {
    service: Service,
    /// The backup to restore. Default: the most up-to-date backup of the latest epoch that has no known damage.
    id: Option<String>,
    /// A directory or https://HOST/BUCKET/PREFIX. Default: where this server stores its backups.
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// The directory of `ozone up`, whose first OM or SCM is restored.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Restores although a later backup in that place shows that keys, users, permissions or issuers were revoked since.
    #[arg(long)]
    undo_revocations: bool,
    /// Prints the plan, and changes nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Service {
    Om,
    Scm,
}

pub(super) fn run(args: &RestoreArgs, config: Config) -> Result<()> {
    let config = &match (&args.dir, args.service) {
        (Some(dir), Service::Om) => crate::up::om_config(&std::path::absolute(dir)?, &config, 0)?,
        (Some(dir), Service::Scm) => crate::up::scm_config(&std::path::absolute(dir)?, &config, 0)?,
        (None, _) => config,
    };
    crate::host::become_service_user(config, crate::host::Tier::Servers)?;
    let (service, dirs) = match args.service {
        Service::Om => ("om", StorageDirs::from_config(config)?.backed_up()),
        Service::Scm => ("scm", ozone_scm::backed_up_dirs(config)?),
    };
    let location = match &args.from {
        Some(place) => Location::parse(place, config)?,
        None => Location::configured(config, &dirs)?,
    };
    let own_cluster = VersionFile::read(&RealDisk, &dirs.version)?.map(|it| it.cluster_id);
    let (series, backup) = location.select(
        service,
        args.id.as_deref(),
        own_cluster.as_deref(),
        &|note| report!("{note}"),
    )?;
    if !args.undo_revocations {
        backup.check_revocations()?;
    }
    let (info, name) = (backup.info.clone(), service.to_uppercase());
    let stopped = || {
        let cluster = Some(info.cluster_id.as_str());
        let server = match args.service {
            Service::Om => ozone_om::server::survivor(config, &RealDisk, cluster)?,
            Service::Scm => ozone_scm::survivor(config, &RealDisk, cluster)?,
        };
        if let Some(address) = server.others.iter().find(|it| recover::listens(it)) {
            bail!(
                "another {name} runs at {address}: stop all {name}s first; if one has its data, `ozone {service} --recover` loses less"
            );
        }
        anyhow::Ok(server)
    };
    let restore = Restore::plan(series, backup, &dirs, stopped()?.log_dir());
    let now_ms = SystemClock::new().wall_ms();
    output::line(format_args!(
        "This {name} returns to backup {}, which is {} old. Later changes are lost.\n\
         It becomes the only member, and the others are fenced.\n\
         A new epoch begins, and the deletion of blocks is suspended.",
        info.id,
        super::age(&info)
    ))?;
    recover::print_copies(&stopped()?)?;
    for dir in restore.written() {
        output::line(format_args!("Restores {}", dir.display()))?;
    }
    for dir in restore.replaced() {
        output::line(format_args!(
            "Keeps the old directory as {}",
            kept_path(dir, now_ms).display()
        ))?;
    }
    output::line(match args.service {
        Service::Om => {
            "Users that were disabled after this backup, and revoked keys and rights, work again.\n\
             Check them with `ozone user list`, `ozone group list`, `ozone policy list` and the audit log.\n\
             Removed issuers and rules return, with the keys of their tokens: check them with `ozone issuer list`.\n\
             Removed webhooks return too, and get events again: check them with `ozone webhook list`."
        }
        Service::Scm => {
            "Administrators that were removed after this backup return: check them with `ozone config get`."
        }
    })?;
    if args.dry_run {
        return output::line("Dry run: nothing was changed.");
    }
    let bar = ozone_shell::progress_bar(info.bytes);
    restore
        .download(&|bytes| bar.inc(bytes))
        .context("nothing was replaced, because the backup cannot be read")?;
    drop(bar);
    // A server may have started during the download.
    let server = stopped()?;
    restore.install(now_ms)?;
    let reason = format!("the {name} was restored from backup {}", info.id);
    match args.service {
        Service::Om => StorageDirs::from_config(config)?.request_epoch(&RealDisk, &reason)?,
        Service::Scm => ozone_scm::request_epoch(config, &reason)?,
    }
    server.force(&RealDisk, now_ms)?;
    recover::print_next_steps(service)
}
