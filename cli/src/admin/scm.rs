//! `ozone admin scm`: the members of SCM's Raft group. Options and output are those of Apache Ozone.

use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use ozone_config::{Config, HostPort};
use ozone_proto::scm::{ScmMember, ScmReplica, ScmTableChecksum};
use ozone_scm::AdminClient;
use serde_json::{Value, json};

use super::replicas::{ReplicaReport, ReplicaSummary, TableSummary};
use super::table::format_table;
use super::target::{DEADLINE, Target, connect};
use crate::daemon::blocking;
use crate::output;

/// How long `checksum` waits. Every SCM scans its whole database.
const CHECKSUM_DEADLINE: Duration = Duration::from_secs(600);

/// Arguments of `ozone admin scm`.
#[derive(Args)]
pub(super) struct ScmAdminArgs {
    #[command(flatten)]
    target: Target,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists the SCMs with their Raft addresses, roles and UUIDs.
    Roles {
        /// Prints a table.
        #[arg(long, conflicts_with = "json")]
        table: bool,
    },
    /// Makes another SCM the leader.
    #[group(required = true, multiple = false)]
    Transfer {
        /// UUID or node id of the new leader.
        #[arg(short, long, alias = "newLeaderId", value_name = "ID")]
        new_leader_id: Option<String>,
        /// Chooses a follower at random.
        #[arg(short, long)]
        random: bool,
    },
    /// Removes an SCM from the group. That SCM exits.
    Decommission {
        /// UUID or node id of the SCM.
        #[arg(long, value_name = "ID")]
        nodeid: String,
    },
    /// Prints the checksums of all SCMs' tables at one log index. Fails if they differ or one is down.
    Checksum,
}

pub(super) async fn run(args: ScmAdminArgs, config: Config) -> Result<()> {
    let config = args.target.select(config)?;
    let deadline = match args.command {
        Command::Checksum => CHECKSUM_DEADLINE,
        _ => DEADLINE,
    };
    let client = connect(&config, args.target.scm.as_deref(), deadline).await?;
    match args.command {
        Command::Roles { table } => {
            let members = client.roles().await?;
            output::line(blocking(move || roles(&members, args.json, table)).await?)
        }
        Command::Transfer { new_leader_id, .. } => {
            client
                .transfer(new_leader_id.as_deref().unwrap_or_default())
                .await?;
            let to = new_leader_id.as_deref().unwrap_or("random node");
            output::either(
                args.json,
                json!({ "leader": new_leader_id }),
                format_args!("Transfer leadership successfully to {to}."),
            )
        }
        Command::Decommission { nodeid } => {
            let done = client.decommission(&nodeid).await;
            done.map_err(|error| anyhow!("Error decommissioning Scm {nodeid}, {error}"))?;
            output::either(
                args.json,
                json!({ "decommissioned": nodeid }),
                format_args!("Decommissioned Scm {nodeid}"),
            )
        }
        Command::Checksum => checksum(&client).await,
    }
}

/// Formats the members. JSON keys are hosts, or addresses where SCMs share a host. Blocks on name resolution.
fn roles(members: &[ScmMember], json: bool, table: bool) -> String {
    let address = |member: &ScmMember| HostPort::parse_with(&member.raft_address, 0).ok();
    let host = |member: &ScmMember| address(member).map(|address| address.host);
    let ip = |member: &ScmMember| {
        let resolved = address(member).and_then(|address| address.resolve().ok());
        resolved
            .map(|resolved| resolved.ip().to_string())
            .unwrap_or_default()
    };
    if table {
        let row = |m: &ScmMember| {
            let port = address(m).map_or(0, |address| address.port);
            [
                host(m).unwrap_or_default(),
                port.to_string(),
                m.role.clone(),
                m.scm_id.clone(),
                ip(m),
            ]
        };
        let header = ["Host Name", "Ratis Port", "Role", "Node ID", "Host Address"];
        let rows: Vec<_> = members.iter().map(row).collect();
        return format_table("Storage Container Manager Roles", header, &rows);
    }
    if !json {
        let line = |m: &ScmMember| format!("{}:{}:{}:{}", m.raft_address, m.role, m.scm_id, ip(m));
        return members.iter().map(line).collect::<Vec<_>>().join("\n");
    }
    let entry = |member: &ScmMember| {
        let is_alone = members
            .iter()
            .filter(|other| host(other) == host(member))
            .count()
            == 1;
        let key = host(member)
            .filter(|_| is_alone)
            .unwrap_or_else(|| member.raft_address.clone());
        let value = json!({
            "address": member.raft_address,
            "raftPeerRole": member.role,
            "ID": member.scm_id,
            "InetAddress": ip(member),
        });
        (key, value)
    };
    format!("{:#}", Value::Object(members.iter().map(entry).collect()))
}

async fn checksum(client: &AdminClient) -> Result<()> {
    let reply = client.compare_replicas().await?;
    let table = |ScmTableChecksum { name, rows, crc32c }| TableSummary { name, rows, crc32c };
    let replica = |replica: ScmReplica| {
        let member = replica.member.unwrap_or_default();
        ReplicaSummary {
            is_leader: member.role == "LEADER",
            // A single SCM has no node id.
            node_id: Some(member.node_id)
                .filter(|id| !id.is_empty())
                .unwrap_or(member.scm_id),
            corruption: replica.corruption,
            tables: replica.tables.into_iter().map(table).collect(),
        }
    };
    let report = ReplicaReport {
        applied_index: reply.index,
        replicas: reply.replicas.into_iter().map(replica).collect(),
    };
    output::line(format_args!("{:#}", report.to_json()))?;
    Ok(report.check()?)
}
