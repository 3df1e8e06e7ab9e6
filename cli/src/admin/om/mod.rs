//! `ozone admin om`: administration of the Ozone Managers. Options and output follow Apache Ozone.

mod lease;
mod open_files;

use clap::{Args, Subcommand};
use ozone_client::Client;
use ozone_client::proto::AdvanceClockRequest;
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Reply;
use ozone_client::wire::om::{
    ChecksumRequest, ChecksumResponse, RefetchSecretKeyRequest, RemoveOmRequest, ReplicaChecksum,
    ServiceListRequest, TableChecksum, TransferLeadershipRequest,
};
use ozone_config::Config;
use ozone_shell::json::Instant;
use ozone_shell::{CliError, Result, config_for, connect, print_json, print_line};
use serde_json::json;

use self::lease::LeaseCommand;
use self::open_files::ListOpenFiles;
use crate::admin::replicas::{ReplicaReport, ReplicaSummary, TableSummary};
use crate::admin::table::format_table;

/// The subcommands of `ozone admin om`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum OmCommand {
    /// Lists the OMs and their roles
    #[command(alias = "getserviceroles")]
    Roles {
        #[command(flatten)]
        service: OmService,
        /// Prints a table
        #[arg(long, conflicts_with = "json")]
        table: bool,
    },
    /// Makes another OM the leader (administrators only)
    Transfer {
        #[command(flatten)]
        service: OmService,
        /// Node id of the new leader
        #[arg(
            short,
            long,
            alias = "newLeaderId",
            alias = "new-leader-id",
            required_unless_present = "random"
        )]
        node_id: Option<String>,
        /// Chooses any follower
        #[arg(short, long, conflicts_with = "node_id")]
        random: bool,
    },
    /// Removes an OM from the service, and makes it exit (administrators only)
    Decommission {
        #[command(flatten)]
        service: OmService,
        /// Node id of the OM (also -nodeid)
        #[arg(long)]
        nodeid: String,
        /// Refuses unless the OM is on this host (also -hostname)
        #[arg(long, alias = "hostname")]
        node_host_address: Option<String>,
        /// Has no effect, and is accepted for compatibility with Apache Ozone
        #[arg(long, hide = true)]
        force: bool,
    },
    /// Compares the checksums of all OMs at one log index, and fails if they differ or one is corrupt or down (administrators only)
    Checksum {
        #[command(flatten)]
        service: OmService,
    },
    /// Confirms that the leader's clock is correct, so that deletion by age resumes after a long downtime
    /// (administrators only)
    ConfirmClock {
        #[command(flatten)]
        service: OmService,
    },
    /// Lists the keys that are being written, and the files that mounts have open (administrators only)
    #[command(visible_alias = "lof", aliases = ["list-open-keys", "lok"])]
    ListOpenFiles(ListOpenFiles),
    /// Manages the leases of files that Hadoop clients write with hsync
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Makes the leader fetch the current secret key from SCM now (administrators only)
    FetchKey(NamedOm),
}

/// The options of the subcommands that, as in Apache Ozone, need an OM service or a host.
#[derive(Debug, Clone, Args)]
pub(crate) struct NamedOm {
    #[command(flatten)]
    service: OmService,
    /// Address of an OM that is not in the configured services (also -host)
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "service_id")]
    service_host: Option<String>,
}

impl NamedOm {
    async fn connect(&self, config: &Config) -> Result<Client> {
        if let Some(host) = &self.service_host {
            return connect(&config_for(host, config)?).await;
        }
        let is_named = self.service.service_id.is_some();
        match &config.get_list("ozone.om.service.ids")?[..] {
            [] if !is_named => Err(CliError::Argument(format!(
                "no OM service id is configured: add --service-host {}",
                config.get_address("ozone.om.address")?
            ))),
            ids @ [_, _, ..] if !is_named => Err(CliError::Argument(format!(
                "several OM services are configured: add --service-id with one of {}",
                ids.join(", ")
            ))),
            _ => self.service.connect(config).await,
        }
    }
}

/// The options of every subcommand.
#[derive(Debug, Clone, Args)]
pub(crate) struct OmService {
    /// The OM service, if ozone.om.service.ids names several (also -id)
    #[arg(long, alias = "om-service-id")]
    service_id: Option<String>,
    /// Prints JSON
    #[arg(long)]
    json: bool,
}

impl OmService {
    pub(crate) async fn report(&self, json: serde_json::Value, text: &str) -> Result<()> {
        match self.json {
            true => print_json(&json).await,
            false => print_line(text).await,
        }
    }

    pub(crate) async fn connect(&self, config: &Config) -> Result<Client> {
        let chosen = self
            .service_id
            .iter()
            .map(|id| ("ozone.om.internal.service.id", id.as_str()));
        connect(&config.with(chosen)?).await
    }
}

async fn confirm_clock(service: &OmService, config: &Config) -> Result<()> {
    let client = service.connect(config).await?;
    let request = Request::AdvanceClock(AdvanceClockRequest { confirms: true });
    let call = client.call_om(request, |reply| match reply {
        Reply::AdvanceClock(done) => Some(done.wall_ms),
        _ => None,
    });
    let time = Instant(call.await?).to_string();
    service
        .report(
            json!({ "confirmed": time }),
            &format!("Confirmed the time {time}."),
        )
        .await
}

pub(crate) async fn run(command: OmCommand, config: &Config) -> Result<()> {
    match command {
        OmCommand::Roles { service, table } => {
            // The connection needs a leader too.
            let listed = async { roles(&service.connect(config).await?).await };
            print_roles(&unless_leaderless(listed).await?, service.json, table).await
        }
        OmCommand::Transfer {
            service, node_id, ..
        } => {
            let client = service.connect(config).await?;
            match &node_id {
                Some(node) => transfer(&client, node).await?,
                None => transfer_to_any(&client).await?,
            }
            let node = node_id.as_deref().unwrap_or("random node");
            service
                .report(
                    json!({ "leader": node_id }),
                    &format!("Transfer leadership successfully to {node}."),
                )
                .await
        }
        OmCommand::Decommission {
            service,
            nodeid,
            node_host_address,
            ..
        } => {
            decommission(&service.connect(config).await?, &nodeid, node_host_address).await?;
            service
                .report(
                    json!({ "decommissioned": nodeid }),
                    &format!("Successfully decommissioned OM {nodeid}"),
                )
                .await
        }
        OmCommand::Checksum { service } => compare(&service.connect(config).await?).await,
        OmCommand::ConfirmClock { service } => confirm_clock(&service, config).await,
        OmCommand::ListOpenFiles(list) => list.run(config).await,
        OmCommand::Lease(lease) => lease.run(config).await,
        OmCommand::FetchKey(om) => {
            let id = fetch_key(&om.connect(config).await?).await?;
            om.service
                .report(json!({ "id": id }), &format!("Current Secret Key ID: {id}"))
                .await
        }
    }
}

async fn fetch_key(client: &Client) -> Result<String> {
    let request = Request::RefetchSecretKey(RefetchSecretKeyRequest {});
    let call = client.call_om(request, |reply| match reply {
        Reply::RefetchSecretKey(reply) => reply.id,
        _ => None,
    });
    let id = call.await?;
    Ok(uuid::Uuid::from_u64_pair(
        id.most_sig_bits.cast_unsigned(),
        id.least_sig_bits.cast_unsigned(),
    )
    .to_string())
}

/// Longer than an election, and than the wait for an OM that has never answered.
const ROLES_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// One OM, as the leader sees it.
struct Role {
    node: String,
    role: String,
    host: String,
}

/// Fails if `call` takes longer than [`ROLES_TIMEOUT`].
async fn unless_leaderless<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    let no_leader = |_| {
        CliError::Argument(
            "No OM leads: start a majority of the OMs. Their logs name the silent ones.".to_owned(),
        )
    };
    tokio::time::timeout(ROLES_TIMEOUT, call)
        .await
        .map_err(no_leader)?
}

async fn roles(client: &Client) -> Result<Vec<Role>> {
    let list = client.call_om(
        Request::ServiceListRequest(ServiceListRequest::default()),
        |reply| match reply {
            Reply::ServiceListResponse(list) => Some(list.service_info),
            _ => None,
        },
    );
    let list = unless_leaderless(async { Ok(list.await?) }).await;
    let roles = list?.into_iter().filter_map(|info| {
        let role = info.om_role?;
        Some(Role {
            node: role.node_id,
            role: role.server_role,
            host: info.hostname,
        })
    });
    Ok(roles.collect())
}

async fn print_roles(roles: &[Role], as_json: bool, as_table: bool) -> Result<()> {
    if as_table {
        let rows: Vec<_> = roles
            .iter()
            .map(|om| [&om.host, &om.node, &om.role].map(String::clone))
            .collect();
        let header = ["Host Name", "Node ID", "Role"];
        return print_line(&format_table("Ozone Manager Roles", header, &rows)).await;
    }
    if as_json {
        let entry = |om: &Role| json!({ &om.node: { "serverRole": om.role, "hostname": om.host } });
        return print_json(&roles.iter().map(entry).collect::<Vec<_>>()).await;
    }
    let lines = roles
        .iter()
        .map(|om| format!("{} : {} ({})", om.node, om.role, om.host));
    print_line(&lines.collect::<Vec<_>>().join("\n")).await
}

async fn transfer(client: &Client, node: &str) -> Result<()> {
    let request = Request::TransferLeadership(TransferLeadershipRequest {
        new_leader_id: node.to_owned(),
    });
    Ok(client.call_om(request, |_| Some(())).await?)
}

/// Tries the followers in random order, because some may be down.
async fn transfer_to_any(client: &Client) -> Result<()> {
    let mut followers = roles(client).await?;
    // A new leader may not have heard from a running follower yet.
    followers.retain(|om| ["FOLLOWER", "UNAVAILABLE"].contains(&&*om.role));
    followers.sort_by_cached_key(|_| client.config().rng.u64());
    let mut outcome = Err(CliError::Argument(
        "there is no other OM to take over: add one with `ozone om --bootstrap`".to_owned(),
    ));
    for follower in followers {
        outcome = transfer(client, &follower.node).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

async fn decommission(client: &Client, node: &str, host: Option<String>) -> Result<()> {
    let roles = roles(client).await?;
    let Some(om) = roles.iter().find(|om| om.node == node) else {
        let nodes: Vec<_> = roles.iter().map(|om| &*om.node).collect();
        return Err(CliError::Argument(format!(
            "no OM has the node id {node:?}: choose one of {}",
            nodes.join(", ")
        )));
    };
    if let Some(host) = host.filter(|host| *host != om.host) {
        return Err(CliError::Argument(format!(
            "{node} is on {}, not on {host}: check the node id",
            om.host
        )));
    }
    if om.role == "LEADER" {
        transfer_to_any(client).await?;
    }
    let request = Request::RemoveOm(RemoveOmRequest {
        node_id: node.to_owned(),
    });
    Ok(client.call_om(request, |_| Some(())).await?)
}

async fn compare(client: &Client) -> Result<()> {
    let reply = checksums(client).await?;
    let table = |TableChecksum { name, rows, crc32c }| TableSummary { name, rows, crc32c };
    let replica = |replica: ReplicaChecksum| ReplicaSummary {
        node_id: replica.node_id,
        is_leader: replica.leader,
        corruption: replica.corruption,
        tables: replica.tables.into_iter().map(table).collect(),
    };
    let report = ReplicaReport {
        applied_index: reply.applied_index,
        replicas: reply.replicas.into_iter().map(replica).collect(),
    };
    print_json(&report.to_json()).await?;
    report
        .check()
        .map_err(|error| CliError::Failed(error.to_string()))
}

/// Polls until the scans are done. The OM delays each reply, so the loop needs no pause.
async fn checksums(client: &Client) -> Result<ChecksumResponse> {
    let (scan_id, _) = client.config().rng.uuid().as_u64_pair();
    loop {
        let request = Request::Checksum(ChecksumRequest { scan_id });
        let call = client.call_om(request, |reply| match reply {
            Reply::Checksum(reply) => Some(reply),
            _ => None,
        });
        let reply = call.await?;
        if reply.done {
            return Ok(reply);
        }
    }
}
