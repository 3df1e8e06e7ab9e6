//! `ozone admin datanode decommission|maintenance|recommission|status`.

use anyhow::{Context, Result};
use clap::Args;
use ozone_proto::hdds::NodeOperationalState as State;
use ozone_proto::scm::{DrainProgress, GetDrainProgressRequest, SetOperationalStateRequest};
use ozone_shell::json::Instant;
use serde_json::{Value, json};

use super::datanode::{Node, Selection};
use super::node_json::NodeJson;
use super::target::{Admin, call, or_stdin};
use super::view::size;

#[derive(Args)]
pub(super) struct DrainArgs {
    /// UUIDs, or hosts with an optional port; - reads them from standard input.
    #[arg(required = true)]
    hosts: Vec<String>,
    /// Starts even if too few datanodes would remain to hold all replicas.
    #[arg(long)]
    force: bool,
    /// Only prints the work that the command would cause.
    #[arg(long)]
    dry_run: bool,
}

/// Converts hours to milliseconds.
pub(super) fn parse_hours(text: &str) -> Result<u64> {
    let hours = text
        .parse::<f64>()
        .ok()
        .filter(|hours| (0.0..1e6).contains(hours));
    let hours = hours.context("expected a number of hours, such as 8 or 0.5")?;
    Ok((hours * 3_600_000.0).ceil() as u64)
}

fn to_json(progress: &DrainProgress) -> Value {
    let unclosed = progress.unclosed.clone().unwrap_or_default();
    let under_replicated = progress.under_replicated.clone().unwrap_or_default();
    json!({
        "datanodeDetails": progress.datanode.as_ref().map(|node| NodeJson(node).details()),
        "metrics": {
            "decommissionStartTime": (progress.since_ms > 0).then_some(Instant(progress.since_ms)),
            "numOfUnclosedPipelines": progress.pipelines,
            "numOfUnderReplicatedContainers": under_replicated.count,
            "numOfUnclosedContainers": unclosed.count,
            "bytesInContainers": progress.bytes,
        },
        "containers": { "UnderReplicated": under_replicated.ids, "UnClosed": unclosed.ids },
    })
}

fn to_text(progress: &DrainProgress) -> String {
    let node = progress.datanode.clone().unwrap_or_default();
    let unclosed = progress.unclosed.clone().unwrap_or_default();
    let under_replicated = progress.under_replicated.clone().unwrap_or_default();
    let mut lines = vec![format!(
        "\nDatanode: {} ({}/{}/{})",
        node.uuid(),
        node.network_location(),
        node.ip_address,
        node.host_name
    )];
    lines.extend(
        (progress.since_ms > 0)
            .then(|| format!("Decommission Started At : {}", Instant(progress.since_ms))),
    );
    lines.extend([
        format!("No. of Unclosed Pipelines: {}", progress.pipelines),
        format!(
            "No. of UnderReplicated Containers: {}",
            under_replicated.count
        ),
        format!("No. of Unclosed Containers: {}", unclosed.count),
        format!("Size of these Containers: {}", size(progress.bytes)),
        format!(
            "{{UnderReplicated={:?}, UnClosed={:?}}}",
            under_replicated.ids, unclosed.ids
        ),
    ]);
    lines.join("\n")
}

/// `duration_ms` is the length of a maintenance, or 0.
pub(super) async fn start(
    args: DrainArgs,
    state: State,
    duration_ms: u64,
    admin: &Admin,
) -> Result<()> {
    let request = SetOperationalStateRequest {
        datanodes: or_stdin(args.hosts).await?,
        state: state.into(),
        duration_ms,
        force: args.force,
        dry_run: args.dry_run,
    };
    let work = call!(admin.set_operational_state(request))?.datanodes;
    let (title, lines) = match state {
        _ if args.dry_run => (
            "Dry run, nothing was changed. The work would be:",
            work.iter().map(to_text).collect(),
        ),
        State::Decommissioning => ("Started decommissioning datanode(s):", request.datanodes),
        _ => (
            "Entering maintenance mode on datanode(s):",
            request.datanodes,
        ),
    };
    admin.print(
        work.iter().map(to_json).collect(),
        [title.to_owned()].into_iter().chain(lines),
    )
}

pub(super) async fn recommission(hosts: Vec<String>, admin: &Admin) -> Result<()> {
    let request = SetOperationalStateRequest {
        datanodes: or_stdin(hosts).await?,
        state: State::InService.into(),
        ..Default::default()
    };
    call!(admin.set_operational_state(request))?;
    admin.confirm(&format!(
        "Started recommissioning datanode(s):\n{}",
        request.datanodes.join("\n")
    ))
}

/// Returns the reasons why drains may not end.
async fn obstacles(admin: &Admin) -> Result<Vec<&'static str>> {
    let status = admin.status().await?;
    let (safe_mode, stopped) = (status.safe_mode, status.replication_stopped);
    let is_writable = |node: &Node| {
        node.usage.health == "HEALTHY" && node.details.persisted_op_state() == State::InService
    };
    let is_given_up = |node: &Node| {
        node.usage.health == "DEAD" && node.details.persisted_op_state() == State::Decommissioning
    };
    let nodes: Vec<Node> = Node::all(status).collect();
    let lost = nodes.iter().any(is_given_up).then_some(
        "A container that stays listed may have data only on dead datanodes. Start one of them, or run \
         `ozone admin container abandon --force ID`. `ozone admin fsck` names the files that would be lost, if any.",
    );
    let shared = match nodes.into_iter().filter(is_writable).count() {
        _ if safe_mode => Some("SCM is in safe mode: see `ozone admin safemode status --verbose`."),
        _ if stopped => {
            Some("The replication manager is stopped: run `ozone admin replicationmanager start`.")
        }
        0..3 => Some(
            "Fewer than three healthy datanodes are in service: add one if the numbers do not fall.",
        ),
        _ => None,
    };
    Ok(shared.into_iter().chain(lost).collect())
}

pub(super) async fn status(state: State, selection: &Selection, admin: &Admin) -> Result<()> {
    let mut work = call!(admin.get_drain_progress(GetDrainProgressRequest {}))?.datanodes;
    work.retain(|it| {
        it.datanode
            .as_ref()
            .is_some_and(|node| node.persisted_op_state() == state && selection.matches(node))
    });
    let kind = if state == State::Decommissioning {
        "Decommission"
    } else {
        "Maintenance"
    };
    let mut lines = vec![format!(
        "\n{kind} Status: {} - {} node(s)",
        state.as_str_name(),
        work.len()
    )];
    lines.extend(work.iter().map(to_text));
    if !work.is_empty() {
        let reasons = obstacles(admin).await?;
        lines.extend(reasons.iter().map(|reason| format!("\n{reason}")));
    }
    admin.print(work.iter().map(to_json).collect(), lines)
}
