//! `ozone host restart --all`. SCM relays each order to the [agent](crate::host::agent) of a service.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use ozone_common::report;
use ozone_common::rng::{OsRng, Rng};
use ozone_config::Config;
use ozone_proto::scm::{HostInfo, ServiceOrder, ServiceReport, ServiceState, Survey};
use ozone_recon::cluster::Observation;
use ozone_recon::hosts::{self, DATANODE, host_of, quorum_obstacle};
use serde_json::json;

use super::{Fleet, GROUPS, Progress, SHORT_WAIT, state_name, stop, survey};
use crate::host::block_on;
use crate::host::service::Service;
use crate::output;

/// For the start of a service, and again for the copies on its host.
const LONG_WAIT: Duration = Duration::from_secs(600);
/// An order expires, and a new leader of SCM does not know it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Restarts the `named` services, or all, on one host after the other.
pub(in crate::host) fn run(
    config: Config,
    named: &[Service],
    force: bool,
    as_json: bool,
) -> Result<()> {
    ensure!(
        !named.contains(&Service::Drain),
        "run `ozone host restart drain` on its host"
    );
    let services = if named.is_empty() {
        Service::value_variants()
    } else {
        named
    };
    let fleet = Fleet::connect(config)?;
    let hosts = prepare(&fleet, services, force).context("nothing was restarted")?;
    for (done, host) in hosts.iter().enumerate() {
        let (address, count) = (&host.address, hosts.len());
        report!("ozone: restarting {address} ({} of {count})", done + 1);
        restart_host(&fleet, host, services, force).with_context(|| {
            format!("the restart has stopped at {address}, after {done} of {count} hosts")
        })?;
    }
    let addresses = Vec::from_iter(hosts.iter().map(|it| it.address.as_str()));
    output::either(
        as_json,
        json!({ "restarted": addresses }),
        format_args!("Restarted hosts: {}.", addresses.len()),
    )
}

/// Returns the hosts with their selected services, once all these have checked their settings.
fn prepare(fleet: &Fleet, services: &[Service], force: bool) -> Result<Vec<HostInfo>> {
    let names = Vec::from_iter(services.iter().map(Service::to_string));
    let (seen, mut hosts) = fleet.wait(SHORT_WAIT, |seen| {
        let mut hosts = hosts::list(&seen);
        for host in &mut hosts {
            // Such a datanode is switched off with an administrator's consent.
            host.services
                .retain(|it| it.name != DATANODE || it.state() != ServiceState::Unknown);
            host.services.retain(|it| names.contains(&it.name));
        }
        hosts.retain(|it| !it.removing && !it.services.is_empty());
        Ok(match hosts.iter().find_map(unreadiness) {
            Some(reason) => Progress::Waits(reason),
            None => Progress::Done((seen, hosts)),
        })
    })?;
    // The leaders come last, so that each hands over only once.
    hosts.sort_by_key(|host| {
        seen.members()
            .any(|it| it.leads && host_of(&it.address) == host.address)
    });
    for group in GROUPS {
        let obstacle = hosts
            .iter()
            .find_map(|it| quorum_obstacle(&seen, group, &it.address, false));
        if let Some(reason) =
            obstacle.filter(|_| !force && names.iter().any(|it| it == group.word()))
        {
            bail!("{reason} Or let clients wait meanwhile, with --force.");
        }
    }
    order(fleet, hosts.iter().flat_map(processes).collect(), false)?;
    report!("ozone: the settings of all services have passed their checks");
    Ok(hosts)
}

/// Returns the reason why `host` cannot take orders.
fn unreadiness(host: &HostInfo) -> Option<String> {
    let service = host
        .services
        .iter()
        .find(|it| it.state() != ServiceState::Up || it.report.is_none())?;
    let (name, address) = (&service.name, &host.address);
    Some(if service.state() == ServiceState::Up {
        format!("{name} on {address} takes no orders: without `ozone init`, restart it on its host")
    } else {
        let option = match name.as_str() {
            "s3g" | "recon" => format!(" --service {name}"),
            _ => String::new(),
        };
        format!(
            "{name} on {address} is {}: run `ozone host start` there, or `ozone host remove {address}{option}`",
            state_name(service)
        )
    })
}

fn processes(host: &HostInfo) -> Vec<&ServiceReport> {
    host.services
        .iter()
        .filter_map(|it| it.report.as_ref())
        .collect()
}

fn restart_host(fleet: &Fleet, host: &HostInfo, services: &[Service], force: bool) -> Result<()> {
    let before = block_on(survey(&fleet.scm, &[]))?;
    // The restart of a later host may be the cure for a safe mode that exists already.
    // Without `force`, the first check of obstacles observes that.
    let mut was_waiting = force
        .then(|| fleet.wait(SHORT_WAIT, |seen| Ok(Progress::Done(scm_waits(&seen)))))
        .transpose()?;
    // SCM restarts apart from the others, because it relays their orders.
    let (scm, others): (Vec<_>, Vec<_>) = processes(host)
        .into_iter()
        .partition(|it| it.service == "scm");
    for (batch, stopping) in [(others, services), (scm, &[Service::Scm][..])] {
        if batch.is_empty() {
            continue;
        }
        if !force {
            let checked = fleet.wait(SHORT_WAIT, |seen| {
                was_waiting.get_or_insert_with(|| scm_waits(&seen));
                Ok(Progress::unless(&block_on(stop::obstacles(
                    fleet,
                    &seen,
                    &host.address,
                    stopping,
                ))?))
            });
            checked.context("clients would have to wait (--force accepts that)")?;
        }
        order(fleet, batch, true)?;
    }
    fleet.wait(LONG_WAIT, |seen| {
        let now = block_on(survey(&fleet.scm, &[]))?;
        let reason = match scm_waits(&seen) && was_waiting != Some(true) {
            true => Some("SCM is in safe mode: see `ozone doctor`".to_owned()),
            false => setback(&before, &now),
        };
        Ok(reason.map_or(Progress::Done(()), Progress::Waits))
    })
}

/// Whether the leader of SCM is in safe mode until datanodes have reported.
fn scm_waits(seen: &Observation) -> bool {
    seen.status()
        .is_some_and(|it| it.safe_mode && !it.safe_mode_manual)
}

/// Returns the way in which the data is less safe than `before`.
fn setback(before: &Survey, now: &Survey) -> Option<String> {
    let lacking = |it: &Survey| -> u64 {
        let samples = [
            &it.missing,
            &it.damaged,
            &it.under_replicated,
            &it.unconfirmed,
        ];
        samples.into_iter().flatten().map(|it| it.count).sum()
    };
    let mut behind = now
        .unreachable
        .keys()
        .chain(now.lagging.iter().map(|it| &it.datanode_uuid));
    if let Some(uuid) = behind.find(|it| !before.unreachable.contains_key(*it)) {
        return Some(format!(
            "datanode {uuid} has not caught up: see `ozone doctor`"
        ));
    }
    (lacking(now) > lacking(before)).then(|| {
        format!(
            "{} containers lack copies: see `ozone doctor`",
            lacking(now)
        )
    })
}

/// Makes each process check its settings. With `restart`, also waits until its successor is ready.
fn order(fleet: &Fleet, mut pending: Vec<&ServiceReport>, restart: bool) -> Result<()> {
    let (id, mut sent) = (OsRng.u64().max(1), None::<Instant>);
    fleet.wait(LONG_WAIT, |seen| {
        let (hosts, mut reasons) = (hosts::list(&seen), Vec::new());
        let is_due = sent.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL);
        for old in std::mem::take(&mut pending) {
            let subject = format!("{} on {}", old.service, old.host);
            let host = hosts.iter().find(|it| it.address == old.host);
            let service =
                host.and_then(|host| host.services.iter().find(|it| it.name == old.service));
            let is_up = service.is_some_and(|it| it.state() == ServiceState::Up);
            let is_done =
                match service.and_then(|it| it.report.as_ref()) {
                    Some(new) if new.started_ms != old.started_ms => is_up && new.ready,
                    Some(same) if same.checked == id => {
                        ensure!(
                            same.fault.is_empty(),
                            "correct the settings of {subject}: {}",
                            same.fault
                        );
                        !restart
                    }
                    Some(_) if is_due && is_up => {
                        let order = &ServiceOrder {
                            host: old.host.clone(),
                            service: old.service.clone(),
                            started_ms: old.started_ms,
                            id,
                            restart,
                        };
                        block_on(fleet.scm.call(|mut scm| async move {
                            scm.order_service(order.clone()).await
                        }))?;
                        sent = Some(Instant::now());
                        false
                    }
                    _ => false,
                };
            if !is_done {
                reasons.push(format!(
                    "{subject} is not ready: see `ozone host status` there"
                ));
                pending.push(old);
            } else if restart {
                report!("ozone: {subject} is ready");
            }
        }
        Ok(Progress::unless(&reasons))
    })
}
