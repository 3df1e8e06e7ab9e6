//! `ozone admin scm`: the members of SCM's Raft group. Options and output are those of Apache Ozone.

use std::time::Duration;

use clap::{Args, Subcommand};
use ozone_common::checksum::RunningCrc;
use ozone_common::config::{Config, HostPort};
use ozone_proto::scm::{ScmMember, ScmReplica};
use ozone_scm::{AdminClient, ScmOptions};
use serde_json::{Map, Value, json};

use crate::daemon::{blocking, text};
use crate::output;

/// How long a command waits for a leader's reply.
pub(super) const DEADLINE: Duration = Duration::from_secs(30);
/// How long `checksum` waits. Every SCM scans its whole database.
const CHECKSUM_DEADLINE: Duration = Duration::from_secs(600);
/// The port of an address that names none.
const CLIENT_PORT: u16 = 9860;

/// Selects the SCMs that a command calls.
#[derive(Args)]
pub(super) struct Target {
    /// Address of an SCM. Default: the configured SCMs.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    pub(super) scm: Option<String>,
    /// The SCM service, if several are configured.
    #[arg(long, global = true, value_name = "ID")]
    service_id: Option<String>,
}

impl Target {
    /// Returns `config` with the selected service.
    pub(super) fn select(&self, config: Config) -> Result<Config, String> {
        match &self.service_id {
            Some(id) => config
                .with([("ozone.scm.default.service.id", id.as_str())])
                .map_err(text),
            None => Ok(config),
        }
    }
}

/// Returns a client of the SCM at `address`, or of the configured SCMs.
pub(super) async fn connect(
    config: &Config,
    address: Option<&str>,
    deadline: Duration,
) -> Result<AdminClient, String> {
    let parse = |address| {
        HostPort::parse_with(address, CLIENT_PORT)
            .map_err(|_| format!("--scm is {address:?}: expected host:port"))
    };
    let address = address.map(parse).transpose()?.map(text);
    let options = ScmOptions::new(config.clone());
    blocking(move || AdminClient::new(&options, address, deadline))
        .await?
        .map_err(text)
}

/// Arguments of `ozone admin scm`.
#[derive(Args)]
pub(super) struct ScmAdminArgs {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists the SCMs with their Raft addresses, roles and UUIDs.
    Roles {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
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
    /// Prints the checksums of all SCMs' tables at one log index. Fails if they differ.
    Checksum,
}

pub(super) async fn run(args: ScmAdminArgs, config: Config) -> Result<(), String> {
    let config = args.target.select(config)?;
    let deadline = match args.command {
        Command::Checksum => CHECKSUM_DEADLINE,
        _ => DEADLINE,
    };
    let client = connect(&config, args.target.scm.as_deref(), deadline).await?;
    match args.command {
        Command::Roles { json } => {
            let members = client.roles().await.map_err(text)?;
            output::line(blocking(move || roles(&members, json)).await?)
        }
        Command::Transfer { new_leader_id, .. } => {
            client
                .transfer(new_leader_id.as_deref().unwrap_or_default())
                .await
                .map_err(text)?;
            let to = new_leader_id.as_deref().unwrap_or("random node");
            output::line(format_args!("Transfer leadership successfully to {to}."))
        }
        Command::Decommission { nodeid } => {
            let done = client.decommission(&nodeid).await;
            done.map_err(|error| format!("Error decommissioning Scm {nodeid}, {error}"))?;
            output::line(format_args!("Decommissioned Scm {nodeid}"))
        }
        Command::Checksum => checksum(&client).await,
    }
}

/// Formats the members. JSON keys are hosts, or addresses where SCMs share a host. Blocks on name resolution.
fn roles(members: &[ScmMember], json: bool) -> String {
    let address = |member: &ScmMember| HostPort::parse_with(&member.raft_address, 0).ok();
    let host = |member: &ScmMember| address(member).map(|address| address.host);
    let ip = |member: &ScmMember| {
        let resolved = address(member).and_then(|address| address.resolve().ok());
        resolved
            .map(|resolved| resolved.ip().to_string())
            .unwrap_or_default()
    };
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

async fn checksum(client: &AdminClient) -> Result<(), String> {
    let reply = client.compare_replicas().await.map_err(text)?;
    let members: Vec<_> = reply.replicas.into_iter().map(replica_json).collect();
    let all = json!({ "appliedIndex": reply.index, "equal": reply.equal, "members": members });
    output::line(format_args!("{all:#}"))?;
    match reply.equal {
        true => Ok(()),
        false => Err("the SCMs differ: an SCM that differs from the majority now takes a new copy; compare again".to_owned()),
    }
}

/// The checksum is null for a member that is down or lags.
fn replica_json(replica: ScmReplica) -> Value {
    let hex = |crc: u32| format!("{crc:08x}");
    let (mut total, mut tables) = (RunningCrc::default(), Map::new());
    for table in replica.tables {
        total.update(table.name.as_bytes());
        total.update(&table.crc32c.to_be_bytes());
        tables.insert(
            table.name,
            json!({ "rows": table.rows, "checksum": hex(table.crc32c) }),
        );
    }
    let member = replica.member.unwrap_or_default();
    json!({
        "nodeId": member.node_id,
        "ID": member.scm_id,
        "role": member.role,
        "checksum": (!tables.is_empty()).then(|| hex(total.value())),
        "tables": tables,
    })
}
