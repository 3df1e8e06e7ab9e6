//! `ozone admin backup` (docs/operations/backups.md).

mod losses;
mod restore;

use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_backup::{Inspection, Location};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::report;
use ozone_common::units::{rounded_duration, rounded_size};
use ozone_config::Config;
use ozone_proto::backup::backup_service_client::BackupServiceClient;
use ozone_proto::backup::{BackupInfo, CreateRequest, ListRequest, Reason, VerifyRequest};
use ozone_recon::cluster::{Failure, Member, Probe};
use serde_json::{Value, json};

use self::losses::Loss;
use crate::daemon::blocking;
use crate::{doctor, output};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Makes each OM and SCM take a backup now.
    Create {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Lists the backups, oldest first, and which files each of them may be unable to restore.
    List(ReadArgs),
    /// Reads backups completely. Fails if one is damaged, or if none can restore all files that have not changed since.
    Verify {
        /// The backup to verify. Default: all backups.
        id: Option<String>,
        #[command(flatten)]
        args: ReadArgs,
    },
    /// Replaces the metadata of this host's stopped OM or SCM with a backup, and makes that server the only member of
    /// its group.
    Restore(restore::RestoreArgs),
}

#[derive(Args)]
pub(super) struct ReadArgs {
    /// Reads the backups in this directory or at https://HOST/BUCKET/PREFIX, which needs no running server. Default:
    /// asks each OM and SCM.
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Clone)]
enum Action {
    Create,
    List,
    /// An empty id selects all backups.
    Verify(String),
}

pub(super) async fn run(command: Command, config: Config) -> Result<()> {
    let (action, ReadArgs { from, json }) = match command {
        Command::Restore(args) => return blocking(move || restore::run(&args, config)).await?,
        Command::Create { json } => (Action::Create, ReadArgs { from: None, json }),
        Command::List(args) => (Action::List, args),
        Command::Verify { id, args } => (Action::Verify(id.unwrap_or_default()), args),
    };
    let (mut backups, known, failures) = match &from {
        Some(place) => {
            let (location, action) = (Location::parse(place, &config)?, action.clone());
            let (selected, known) = blocking(move || read(&location, &action)).await??;
            (selected, known, Vec::new())
        }
        None => {
            let (backups, failures) = ask_all(config, &action).await?;
            (backups.clone(), backups, failures)
        }
    };
    backups.sort_by_key(|backup| backup.created_ms);
    print(&backups, &known, json)?;
    if from.is_some() && !json {
        report!(
            "note: only the servers know of data that was freed after the newest backup in this place"
        );
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    if matches!(action, Action::Verify(_)) {
        ensure!(
            !backups.is_empty(),
            "found no backup to verify: see `ozone admin backup list`"
        );
        let damaged = backups.iter().filter(|it| !it.damage.is_empty()).count();
        ensure!(
            damaged == 0,
            "damaged backups: {damaged}: run `ozone admin backup verify` at the servers, then `ozone admin backup create`"
        );
        let mut of_oms = backups.iter().filter(|it| losses::is_of_om(it)).peekable();
        ensure!(
            of_oms.peek().is_none()
                || of_oms.any(|it| !losses::of(it, &known).contains(&Loss::Moved)),
            "a restore may lose unchanged files, whose data has moved: use a newer backup, or run `ozone admin backup create`"
        );
    }
    Ok(())
}

/// Prints `backups` with the losses that the `known` ones show.
fn print(backups: &[BackupInfo], known: &[BackupInfo], json: bool) -> Result<()> {
    let header = [
        "ID", "MEMBER", "EPOCH", "INDEX", "AGE", "REASON", "SIZE", "ADDED", "MAY LOSE", "DAMAGE",
    ];
    let names = |it: &BackupInfo| Vec::from_iter(losses::of(it, known).into_iter().map(Loss::name));
    output::either(
        json,
        backups.iter().map(|it| to_json(it, &names(it))).collect(),
        output::table(header, 0, backups.iter().map(|it| row(it, &names(it)))),
    )?;
    for loss in Loss::ALL {
        if !json && backups.iter().any(|it| names(it).contains(&loss.name())) {
            report!("{}: {}", loss.name(), loss.meaning());
        }
    }
    Ok(())
}

/// Returns the backups that `action` selects, and all in the place. Blocks.
fn read(location: &Location, action: &Action) -> Result<(Vec<BackupInfo>, Vec<BackupInfo>)> {
    let (mut selected, mut known) = (Vec::new(), Vec::new());
    for series in location.open()?.all_series()? {
        let mut backups = series.list()?;
        known.extend(backups.iter().map(|it| losses::anticipate(it.info.clone())));
        if let Action::Verify(id) = action {
            let bar = ozone_shell::progress_bar(backups.iter().map(|it| it.info.bytes).sum());
            let dir = tempfile::tempdir()?;
            let inspection = Inspection {
                tables: match series.service() {
                    "scm" => ozone_scm::TABLES,
                    _ => ozone_om::tables::ALL,
                },
                scratch: dir.path().join("databases"),
            };
            backups = series.verify(id, &inspection, &|bytes| bar.inc(bytes))?;
        }
        selected.extend(backups.into_iter().map(|backup| backup.info));
    }
    Ok((selected, known))
}

/// Returns the backups of the members that have answered, and the errors of the others.
async fn ask_all(config: Config, action: &Action) -> Result<(Vec<BackupInfo>, Vec<String>)> {
    let probe = &doctor::probe(config).await?;
    let seen = probe.observe().await;
    if seen.replicas().next().is_none() && seen.denial().is_none() && !seen.members().any(is_silent)
    {
        bail!(
            "no OM or SCM answers: start them, or read stored backups with `ozone admin backup list --from PLACE`"
        );
    }
    let mut calls = FuturesUnordered::new();
    for member in seen.members() {
        calls.push(async move {
            ask(probe, member, action)
                .await
                .map_err(|error| format!("{member}: {error}"))
        });
    }
    let (mut backups, mut failures) = (Vec::new(), Vec::new());
    loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, calls.next()).await {
            Ok(Some(Ok(found))) => backups.extend(found),
            Ok(Some(Err(failure))) => failures.push(failure),
            Ok(None) => return Ok((backups, failures)),
            Err(_) => report!("servers still at work: {}", calls.len()),
        }
    }
}

/// Such a member may only be slow. If it hangs, the connection's own timeouts end a call.
fn is_silent(member: &Member) -> bool {
    matches!(member.report, Err(Failure::Silent))
}

async fn ask(probe: &Probe, member: &Member, action: &Action) -> Result<Vec<BackupInfo>> {
    if !is_silent(member) {
        member.report.as_ref().map_err(Clone::clone)?;
    }
    let mut client = BackupServiceClient::new(probe.channel(member.service, &member.address)?);
    let reply = match action {
        Action::Create => client
            .create(CreateRequest {
                reason: Reason::Manual.into(),
            })
            .await
            .map(|it| vec![it.into_inner()]),
        Action::List => client
            .list(ListRequest {})
            .await
            .map(|it| it.into_inner().backups),
        Action::Verify(id) => client
            .verify(VerifyRequest { id: id.clone() })
            .await
            .map(|it| it.into_inner().backups),
    };
    reply.map_err(|status| anyhow!("{}", status.message()))
}

fn reason(backup: &BackupInfo) -> String {
    format!("{:?}", backup.reason()).to_lowercase()
}

fn age(backup: &BackupInfo) -> String {
    rounded_duration(Duration::from_millis(
        SystemClock::new()
            .wall_ms()
            .saturating_sub(backup.created_ms),
    ))
}

fn row(backup: &BackupInfo, losses: &[&str]) -> [String; 10] {
    [
        backup.id.clone(),
        backup.member.clone(),
        backup.epoch.to_string(),
        backup.index.to_string(),
        age(backup),
        reason(backup),
        rounded_size(backup.bytes),
        rounded_size(backup.added_bytes),
        losses.join(", "),
        backup.damage.clone(),
    ]
}

fn to_json(backup: &BackupInfo, losses: &[&str]) -> Value {
    json!({
        "id": backup.id,
        "service": backup.service,
        "member": backup.member,
        "clusterId": backup.cluster_id,
        "createdMs": backup.created_ms,
        "epoch": backup.epoch,
        "index": backup.index,
        "reason": reason(backup),
        "bytes": backup.bytes,
        "addedBytes": backup.added_bytes,
        "mayLose": losses,
        "damage": backup.damage,
    })
}
