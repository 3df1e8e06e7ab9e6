//! `ozone host remove`. Each step starts from the state of the cluster, so a repetition completes an interrupted run.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ozone_client::Client;
use ozone_common::report;
use ozone_config::Config;
use ozone_proto::hdds::NodeOperationalState;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{RemoveOmRequest, TransferLeadershipRequest};
use ozone_proto::scm::{HostInfo, RemoveHostRequest, SetOperationalStateRequest};
use ozone_recon::cluster::{Datanode, Member, Observation, Service as Group};
use ozone_recon::hosts::{host_of, quorum_obstacle, voters};
use serde_json::json;

use super::{Fleet, GROUPS, Progress, SHORT_WAIT, find, survey};
use crate::host::block_on;
use crate::host::site::Host;
use crate::output;

/// A datanode that is silent for longer is given up instead of drained.
const SILENCE_MS: u64 = 15_000;

/// Arguments of `ozone host remove`.
#[derive(Args)]
pub(crate) struct RemoveArgs {
    /// An address from `ozone host list`.
    host: String,
    /// Removes a dead host even if it may have the last copy of some data. Starts to drain a running host even if too few
    /// datanodes remain.
    #[arg(long)]
    force: bool,
    /// Removes only this stopped service from the list. The host stays in the cluster.
    #[arg(long, value_name = "NAME", value_parser = ["s3g", "recon"], conflicts_with = "force")]
    service: Option<String>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(in crate::host) fn run(args: &RemoveArgs, config: Config) -> Result<()> {
    let address = args.host.as_str();
    if let Some(service) = &args.service {
        return remove_service(&Fleet::connect(config)?, address, service, args.json);
    }
    if Host::of(config.clone()).is_ok_and(|own| own.address == address) {
        bail!("a host cannot remove itself: run this on another manager");
    }
    let fleet = Fleet::connect(config)?;
    let host = find(&check_managers(&fleet, address)?, address)?;
    if !host.datanodes.is_empty() {
        drain(&fleet, &host, args.force)?;
    }
    // A drain may take days.
    let seen = check_managers(&fleet, address)?;
    block_on(expel(&fleet, &seen, address))
        .with_context(|| format!("the removal of {address} is incomplete: repeat this command"))?;
    output::either(
        args.json,
        json!({ "removed": address }),
        format_args!(
            "{address} is removed. If it still runs, stop its services. Keep its disks until `ozone doctor` says \"healthy\"."
        ),
    )
}

/// Drops a gateway or a Recon from the record of a host that stays.
fn remove_service(fleet: &Fleet, address: &str, service: &str, as_json: bool) -> Result<()> {
    let host = fleet.wait(SHORT_WAIT, |seen| find(&seen, address).map(Progress::Done))?;
    // The host would leave the list, and keep its certificates.
    ensure!(
        host.services.iter().any(|it| it.name != service),
        "{address} has no other service than {service}: omit --service"
    );
    let request = RemoveHostRequest {
        host: address.to_owned(),
        finish: false,
        service: service.to_owned(),
    };
    block_on(send(fleet, &request))?;
    output::either(
        as_json,
        json!({ "host": address, "removedService": service }),
        format_args!(
            "The cluster no longer expects {service} on {address}. It returns to the list if it runs."
        ),
    )
}

/// Returns an observation by which the other managers can continue without `address`.
fn check_managers(fleet: &Fleet, address: &str) -> Result<Observation> {
    let seen = fleet.wait(SHORT_WAIT, |seen| Ok(Progress::Done(seen)))?;
    if let Some(reason) = GROUPS
        .into_iter()
        .find_map(|it| quorum_obstacle(&seen, it, address, true))
    {
        bail!("{reason}");
    }
    Ok(seen)
}

fn is_lost(node: Datanode<'_>) -> bool {
    node.is_silent() && node.0.silent_ms > SILENCE_MS
}

/// Decommissions the datanodes of `host`, and waits until each is drained or lost.
fn drain(fleet: &Fleet, host: &HostInfo, force: bool) -> Result<()> {
    let address = &host.address;
    let undrained = |node: &Datanode<'_>| {
        host.datanodes.iter().any(|it| it == node.uuid())
            && node.state() != NodeOperationalState::Decommissioned
    };
    let check_copies = || {
        let found = block_on(survey(&fleet.scm, &host.datanodes))?;
        let is_cut_off = host
            .datanodes
            .iter()
            .any(|it| found.unreachable.contains_key(it));
        let has_last_copy =
            is_cut_off && found.fewest_copies == Some(0) && found.blocking_containers.is_some();
        ensure!(
            force || !has_last_copy,
            "{address} may have the last copy of data: start the datanodes that `ozone doctor` misses, or accept the loss with --force"
        );
        anyhow::Ok((
            found,
            fleet.wait(SHORT_WAIT, |seen| Ok(Progress::Done(seen)))?,
        ))
    };
    let (found, seen) = check_copies()?;
    let request = &SetOperationalStateRequest {
        datanodes: host.datanodes.clone(),
        state: NodeOperationalState::Decommissioning.into(),
        // A dead host leaves before its replacement joins.
        force: force
            || seen
                .datanodes()
                .filter(undrained)
                .all(|it| found.unreachable.contains_key(it.uuid())),
        ..Default::default()
    };
    block_on(
        fleet
            .scm
            .call(|mut scm| async move { scm.set_operational_state(request.clone()).await }),
    )?;
    report!("ozone: the datanode of {address} is leaving service");
    fleet.wait(Duration::MAX, |seen| {
        let mut reasons = Vec::new();
        for node in seen
            .datanodes()
            .filter(undrained)
            .filter(|it| !is_lost(*it))
        {
            ensure!(
                node.state() == NodeOperationalState::Decommissioning,
                "{node} was recommissioned, so {address} stays"
            );
            let mut drains = seen.scm().into_iter().flat_map(|it| &it.drains);
            let own = drains.find(|it| {
                it.datanode
                    .as_ref()
                    .is_some_and(|it| it.uuid() == node.uuid())
            });
            reasons.push(format!(
                "{node} drains, and has {} MiB left",
                own.map_or(0, |it| it.bytes >> 20)
            ));
        }
        Ok(Progress::unless(&reasons))
    })?;
    let (found, seen) = check_copies()?;
    // The survey has counted the copies of a datanode that is back.
    ensure!(
        seen.datanodes()
            .filter(undrained)
            .all(|it| it.is_dead() || found.unreachable.contains_key(it.uuid())),
        "the datanode of {address} answers again, and is not drained: repeat this command"
    );
    Ok(())
}

/// Gives up the datanodes, removes the members, revokes the certificates, and drops the record.
async fn expel(fleet: &Fleet, seen: &Observation, address: &str) -> Result<()> {
    tell_scm(fleet, address, false).await?;
    for member in seen.members().filter(|it| host_of(&it.address) == address) {
        let mut others = voters(seen, member.service).into_iter();
        let successor =
            others.find(|it| it.follows() && !it.is_damaged() && host_of(&it.address) != address);
        remove_member(fleet, member, successor.filter(|_| member.leads)).await?;
        report!("ozone: {member} has left its group");
    }
    tell_scm(fleet, address, true).await
}

async fn tell_scm(fleet: &Fleet, address: &str, finish: bool) -> Result<()> {
    let request = RemoveHostRequest {
        host: address.to_owned(),
        finish,
        service: String::new(),
    };
    send(fleet, &request).await
}

async fn send(fleet: &Fleet, request: &RemoveHostRequest) -> Result<()> {
    fleet
        .scm
        .call(|mut scm| async move { scm.remove_host(request.clone()).await })
        .await?;
    Ok(())
}

async fn remove_member(fleet: &Fleet, member: &Member, successor: Option<&Member>) -> Result<()> {
    if member.service == Group::Scm {
        if let Some(successor) = successor {
            fleet.scm.transfer(&successor.name).await?;
        }
        return Ok(fleet.scm.decommission(&member.name).await?);
    }
    let transfer = successor.map(|it| {
        Body::TransferLeadership(TransferLeadershipRequest {
            new_leader_id: it.name.clone(),
        })
    });
    let removal = Body::RemoveOm(RemoveOmRequest {
        node_id: member.name.clone(),
    });
    let client = Client::connect(fleet.client.clone()).await?;
    for request in transfer.into_iter().chain([removal]) {
        client.call_om(request, |_| Some(())).await?;
    }
    Ok(())
}
