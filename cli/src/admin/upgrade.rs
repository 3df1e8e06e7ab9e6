//! `ozone admin upgrade` (docs/operations/upgrades.md).

use anyhow::{Result, bail};
use clap::Subcommand;
use ozone_common::report;
use ozone_config::Config;
use ozone_proto::om::om_request::Body;
use ozone_proto::{om, scm};
use ozone_recon::cluster::{Upgrade, UpgradeState};

use super::target::{Admin, call};
use crate::{doctor, output, people};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Prints the release of each server, and whether the previous release can still start.
    Status,
    /// Allows the formats and features of this release. The previous release no longer starts afterwards.
    Finalize {
        /// Only checks the servers, and prints what would happen.
        #[arg(long)]
        dry_run: bool,
        /// Continues even if the managers disagree about accounts, groups or administrators. The majority's answer then
        /// applies.
        #[arg(long)]
        accept_differences: bool,
    },
}

pub(super) async fn run(command: Command, admin: &Admin, config: Config) -> Result<()> {
    let probe = doctor::probe(config.clone()).await?;
    let seen = doctor::observe(&probe, ozone_recon::cluster::Freshness::New).await?;
    let upgrade = Upgrade::of(&seen);
    match command {
        Command::Status => admin.print(serde_json::to_value(&upgrade)?, lines(&upgrade)),
        Command::Finalize {
            dry_run,
            accept_differences,
        } => finalize(&upgrade, admin, config, (dry_run, accept_differences)).await,
    }
}

fn lines(upgrade: &Upgrade) -> Vec<String> {
    let servers = upgrade.servers.iter().map(|server| {
        let release = server.release.as_deref().unwrap_or("no answer");
        format!("{}: {release}", server.name)
    });
    let layouts = upgrade.layouts.iter().map(|it| {
        format!(
            "{} layout: {} of {}",
            it.service, it.finalized, it.supported
        )
    });
    let advice = match upgrade.state {
        UpgradeState::Finalized => "The cluster is finalized.",
        UpgradeState::InProgress => "Upgrade or start the remaining servers.",
        UpgradeState::FinalizationRequired => {
            "The previous release can still start. Run `ozone admin upgrade finalize` to use the new features."
        }
    };
    servers.chain(layouts).chain([advice.to_owned()]).collect()
}

async fn finalize(
    upgrade: &Upgrade,
    admin: &Admin,
    config: Config,
    (dry_run, accepts_differences): (bool, bool),
) -> Result<()> {
    match upgrade.state {
        UpgradeState::Finalized => return admin.confirm("The cluster is already finalized."),
        UpgradeState::InProgress => bail!("cannot finalize: {}", upgrade.obstacles.join("; ")),
        UpgradeState::FinalizationRequired => {}
    }
    let pending = upgrade.layouts.iter().filter(|it| it.is_pending());
    let steps = pending.map(|it| {
        format!(
            "the {} layout from {} to {}",
            it.service, it.finalized, it.supported
        )
    });
    let mut plan = format!(
        "Finalization raises {}. After that, older releases can no longer start.",
        steps.collect::<Vec<_>>().join(" and ")
    );
    let client = people::connect(&config).await?;
    let differences = people::user::sync(Vec::new(), client.objects(), &config)
        .await?
        .differences;
    if !differences.is_empty() {
        let list = format!(
            "The managers disagree about the following. After the finalization, the majority's answer applies:\n{}",
            differences.join("\n")
        );
        if !dry_run && !accepts_differences {
            bail!(
                "nothing was changed. {list}\nMake the managers agree, or add --accept-differences"
            );
        }
        plan = format!("{plan}\n{list}");
    }
    if dry_run {
        return admin.confirm(&plan);
    }
    if !admin.json {
        output::line(plan)?;
    }
    // The new features of the OM rely on those of SCM and the datanodes.
    call!(admin.finalize_layout(scm::FinalizeLayoutRequest {}))?;
    let request = Body::FinalizeLayout(om::FinalizeLayoutRequest {});
    client.call_om(request, |_| Some(())).await?;
    // A user without a record would be a stranger if the user database failed at its first request.
    if let Err(error) = people::user::sync(Vec::new(), client.objects(), &config).await {
        report!(
            "ozone: warning: the accounts are not recorded yet ({error:#}): run `ozone user sync`"
        );
    }
    admin.confirm("The cluster is finalized.")
}
