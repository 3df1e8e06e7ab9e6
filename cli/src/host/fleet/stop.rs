//! Decides whether the cluster keeps serving while services of a host are stopped.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use ozone_common::report;
use ozone_config::Config;
use ozone_proto::scm::{ServiceState, Survey};
use ozone_recon::cluster::{Observation, Service as Group};
use ozone_recon::hosts::{self, DATANODE, data_obstacles, host_of, quorum_obstacle};
use ozone_scm::{AdminClient, ScmOptions};
use serde_json::json;

use super::{DEADLINE, Fleet, Progress, find, survey, wait};
use crate::error::describe;
use crate::host::control::{self, State};
use crate::host::service::Service;
use crate::host::site::Host;
use crate::host::{block_on, discovery};
use crate::output;

/// The longest delay of a stop by its warning. The rest of the cluster may be off already.
const WARNING_TIMEOUT: Duration = Duration::from_secs(8);
/// For replicas that still catch up after the restart of another host.
const PATIENCE: Duration = Duration::from_secs(15);

/// Arguments of `ozone host ok-to-stop`.
#[derive(Args)]
#[command(
    after_help = "Exit code: 0 if the host may stop, 1 if it must not, 3 if the check itself failed."
)]
pub(crate) struct OkToStopArgs {
    /// An address from `ozone host list`. Default: this host. Only a manager can ask about others.
    host: Option<String>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// `ozone host ok-to-stop`.
pub(in crate::host) fn run(args: OkToStopArgs, config: Config) -> Result<ExitCode> {
    let own = Host::of(config.clone()).ok();
    let address = args.host.or_else(|| Some(own.as_ref()?.address.clone()));
    let address = address.context("name a host of `ozone host list`")?;
    let reasons = match own.filter(|it| it.address == address) {
        Some(own) => of_own(&own, &own.services(), DEADLINE)?,
        None => {
            let fleet = Fleet::connect(config)?;
            let seen = block_on(fleet.observe())?;
            block_on(obstacles(
                &fleet,
                &seen,
                &address,
                Service::value_variants(),
            ))?
        }
    };
    let (code, verdict) = if reasons.is_empty() {
        (ExitCode::SUCCESS, "ok")
    } else {
        (ExitCode::FAILURE, "not ok")
    };
    let json = json!({ "host": address, "okToStop": reasons.is_empty(), "reasons": reasons });
    let lines = [vec![format!("It is {verdict} to stop {address}.")], reasons].concat();
    output::either(args.json, json, lines.join("\n"))?;
    Ok(code)
}

/// Returns the reasons against a stop of `services` on the host `address`.
pub(super) async fn obstacles(
    fleet: &Fleet,
    seen: &Observation,
    address: &str,
    services: &[Service],
) -> Result<Vec<String>> {
    let mut reasons = Vec::new();
    for (service, group) in [(Service::Om, Group::Om), (Service::Scm, Group::Scm)] {
        if services.contains(&service) {
            reasons.extend(quorum_obstacle(seen, group, address, false));
        }
    }
    if seen.scm().is_none() {
        ensure!(!reasons.is_empty(), "no SCM leads: see `ozone doctor`");
    } else if services.contains(&Service::Datanode) {
        let datanodes = find(seen, address)?.datanodes;
        if !datanodes.is_empty() {
            reasons.extend(data_obstacles(&survey(&fleet.scm, &datanodes).await?));
        }
    }
    Ok(reasons)
}

/// Like [`obstacles`], for this host. Only a manager has an administrator's certificate, so a datanode asks with its own.
pub(in crate::host) fn of_own(
    host: &Host,
    services: &[Service],
    limit: Duration,
) -> Result<Vec<String>> {
    let answer = if services
        .iter()
        .any(|it| matches!(it, Service::Om | Service::Scm))
    {
        let fleet = Fleet::connect(host.config.clone())?;
        let asked =
            async { obstacles(&fleet, &fleet.observe().await?, &host.address, services).await };
        block_on(tokio::time::timeout(limit, asked))
    } else if services.contains(&Service::Datanode) {
        Ok(survey_own(host, limit).map(|(_, found)| data_obstacles(&found)))
    } else {
        return Ok(Vec::new());
    };
    answer.context("the managers have not answered in time")?
}

/// Returns the addresses of the hosts whose datanodes send heartbeats. Fails if no SCM leads.
pub(in crate::host) fn hosts_with_running_datanodes(manager: &Host) -> Result<Vec<String>> {
    let seen = block_on(Fleet::connect(manager.config.clone())?.observe())?;
    ensure!(seen.scm().is_some(), "no SCM leads: see `ozone doctor`");
    let mut hosts = hosts::list(&seen);
    hosts.retain(|host| {
        let mut services = host.services.iter();
        services.any(|it| it.name == DATANODE && it.state() == ServiceState::Up)
    });
    Ok(hosts.into_iter().map(|it| it.address).collect())
}

/// Returns the UUID of this host's datanode, and a survey of its stop.
fn survey_own(host: &Host, limit: Duration) -> Result<(String, Survey)> {
    let (identity, uuid) =
        discovery::datanode_identity(&host.config).context("run this as root")?;
    let scm = AdminClient::with_identity(&ScmOptions::new(host.config.clone()), identity, limit)?;
    let found = block_on(survey(&scm, std::slice::from_ref(&uuid)))?;
    Ok((uuid, found))
}

/// Fails until the servers of this host have all committed changes, and so count when another host wants to stop.
pub(in crate::host) fn check_caught_up(host: &Host) -> Result<()> {
    if host.runs(Service::Scm) {
        let seen = block_on(Fleet::connect(host.config.clone())?.observe())?;
        for member in seen.members() {
            ensure!(
                member.follows() || host_of(&member.address) != host.address,
                "{member} is behind its leader"
            );
        }
    }
    let (uuid, found) = survey_own(host, DEADLINE)?;
    ensure!(
        !found.unreachable.contains_key(&uuid)
            && found.lagging.iter().all(|it| it.datanode_uuid != uuid),
        "its datanode does not follow all its pipelines yet"
    );
    ensure!(
        !found.searching.contains(&uuid),
        "its datanode is still checking that it has all its block files"
    );
    Ok(())
}

fn running(host: &Host, services: &[Service]) -> Vec<Service> {
    let is_running = |it: &Service| matches!(control::state(host, *it), Ok(State::Running));
    services.iter().copied().filter(is_running).collect()
}

/// Warns if the cluster needs `services` of this host.
pub(in crate::host) fn warn(host: &Host, services: &[Service]) {
    match of_own(host, &running(host, services), WARNING_TIMEOUT) {
        Ok(reasons) if reasons.is_empty() => {}
        Ok(reasons) => report!(
            "ozone: warning: stopping although the cluster needs this host:\n  {}",
            reasons.join("\n  ")
        ),
        Err(error) => report!(
            "ozone: warning: cannot tell whether the cluster needs this host: {}",
            describe(&error)
        ),
    }
}

/// Fails if the cluster needs `services` of this host, or may need them.
pub(in crate::host) fn check(host: &Host, services: &[Service]) -> Result<()> {
    let running = running(host, services);
    wait(PATIENCE, || {
        Ok(Progress::unless(&of_own(host, &running, DEADLINE)?))
    })
    .context("nothing was stopped, because clients might have to wait (--force accepts that)")
}
