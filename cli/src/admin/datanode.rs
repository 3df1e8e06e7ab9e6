//! `ozone admin datanode` and `ozone admin printTopology`. Options and output are those of Apache Ozone.

use anyhow::Result;
use clap::{Args, Subcommand};
use ozone_config::Config;
use ozone_model::Redundancy;
use ozone_proto::hdds::{DatanodeDetailsProto, NodeOperationalState as State, Pipeline};
use ozone_proto::scm::{DatanodeUsage, StatusResponse};
use serde_json::{Value, json};

use super::node_json::NodeJson;
use super::target::{Admin, Target};
use super::view::{has_member, merged, pipeline_state};
use super::{drain, drain_disk, usage};

const HEALTH_STATES: [&str; 3] = ["HEALTHY", "STALE", "DEAD"];
const OPERATIONAL_STATES: [&str; 5] = [
    "IN_SERVICE",
    "DECOMMISSIONING",
    "DECOMMISSIONED",
    "ENTERING_MAINTENANCE",
    "IN_MAINTENANCE",
];

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists datanodes with their states and pipelines.
    List(ListArgs),
    /// Shows the disk space of datanodes.
    Usageinfo(usage::UsageArgs),
    /// Copies the containers of datanodes to other datanodes, so that they can be removed permanently.
    Decommission(drain::DrainArgs),
    /// Prepares datanodes to be down temporarily, without SCM replacing their replicas.
    Maintenance {
        #[command(flatten)]
        drain: drain::DrainArgs,
        /// Returns them to service after this many hours. Default: never.
        #[arg(long, value_name = "HOURS", value_parser = drain::parse_hours)]
        end: Option<u64>,
    },
    /// Moves the containers of one disk to the other disks of its datanode.
    DrainDisk(drain_disk::DrainDiskArgs),
    /// Returns datanodes to service.
    Recommission {
        /// UUIDs, or hosts with an optional port; - reads them from standard input.
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Shows the work that remains before datanodes can be switched off.
    #[command(subcommand)]
    Status(StatusCommand),
}

#[derive(Subcommand)]
pub(super) enum StatusCommand {
    /// Shows the datanodes that are DECOMMISSIONING.
    Decommission(Selection),
    /// Shows the datanodes that are ENTERING_MAINTENANCE.
    Maintenance(Selection),
}

/// Selects datanodes by identity.
#[derive(Args)]
pub(super) struct Selection {
    /// Only the datanode with this UUID.
    #[arg(long, aliases = ["id", "uuid"], value_name = "UUID")]
    node_id: Option<String>,
    /// Only datanodes with this IP address.
    #[arg(long)]
    ip: Option<String>,
    /// Only datanodes with this host name or IP address.
    #[arg(long, alias = "address")]
    hostname: Option<String>,
}

impl Selection {
    pub(super) fn is_all(&self) -> bool {
        self.node_id.is_none() && self.ip.is_none() && self.hostname.is_none()
    }

    pub(super) fn matches(&self, node: &DatanodeDetailsProto) -> bool {
        let is =
            |wanted: &Option<String>, value: &str| wanted.as_ref().is_none_or(|it| it == value);
        is(&self.node_id, node.uuid())
            && is(&self.ip, &node.ip_address)
            && (is(&self.hostname, &node.host_name) || is(&self.hostname, &node.ip_address))
    }
}

/// Selects datanodes by state.
#[derive(Args)]
struct StateFilter {
    /// Only datanodes in this operational state.
    #[arg(long, value_parser = OPERATIONAL_STATES, value_name = "STATE")]
    operational_state: Option<String>,
    /// Only datanodes with this health.
    #[arg(long, value_parser = HEALTH_STATES, value_name = "STATE")]
    node_state: Option<String>,
}

impl StateFilter {
    fn matches(&self, node: &Node) -> bool {
        self.operational_state
            .as_ref()
            .is_none_or(|it| it == node.state())
            && self
                .node_state
                .as_ref()
                .is_none_or(|it| *it == node.usage.health)
    }
}

#[derive(Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    states: StateFilter,
    /// Only datanodes with a failed disk.
    #[arg(long)]
    nodes_with_failed_volumes: bool,
    /// Lists the most utilized first.
    #[arg(long, conflicts_with = "least_used")]
    most_used: bool,
    /// Lists the least utilized first.
    #[arg(long)]
    least_used: bool,
    /// Maximum number of datanodes.
    #[arg(short, long, conflicts_with = "all")]
    length: Option<usize>,
    /// Lists all datanodes, which is the default.
    #[arg(short, long)]
    all: bool,
}

/// A datanode with its pipelines.
pub(super) struct Node {
    pub(super) details: DatanodeDetailsProto,
    pub(super) usage: DatanodeUsage,
    pub(super) pipelines: Vec<Pipeline>,
}

impl Node {
    pub(super) fn all(status: StatusResponse) -> impl Iterator<Item = Self> {
        status.datanodes.into_iter().map(move |mut usage| {
            let details = usage.datanode.take().unwrap_or_default();
            let own = status
                .pipelines
                .iter()
                .filter(|it| has_member(it, &details));
            let pipelines = own.cloned().collect();
            Self {
                details,
                usage,
                pipelines,
            }
        })
    }

    fn state(&self) -> &'static str {
        self.details.persisted_op_state().as_str_name()
    }

    fn failed_volumes(&self) -> Vec<&str> {
        let failed = self.usage.storage.iter().filter(|disk| disk.failed);
        failed.map(|disk| disk.location.as_str()).collect()
    }

    /// The disks that the datanode has adopted empty after its first start.
    fn adopted_volumes(&self) -> Vec<&str> {
        let adopted = self.usage.storage.iter().filter(|disk| disk.adopted_ms > 0);
        adopted.map(|disk| disk.location.as_str()).collect()
    }

    fn to_json(&self) -> Value {
        let (volumes, failed) = (self.usage.storage.len(), self.failed_volumes());
        let mut own = json!({
            "setupTime": self.usage.report.as_ref().map(|report| report.started_ms),
            "opState": self.state(),
            "healthState": self.usage.health,
            "totalVolumeCount": volumes,
            "healthyVolumeCount": volumes - failed.len(),
        });
        if !failed.is_empty() {
            own["failedVolumes"] = failed.into();
        }
        let adopted = self.adopted_volumes();
        if !adopted.is_empty() {
            own["adoptedVolumes"] = adopted.into();
        }
        let draining = self.draining_volumes();
        if !draining.is_empty() {
            own["drainingVolumes"] = draining.into();
        }
        merged(NodeJson(&self.details).summary(), own)
    }

    fn draining_volumes(&self) -> Vec<String> {
        let draining = self.usage.storage.iter().filter(|it| it.drain.is_some());
        draining.map(drain_disk::describe).collect()
    }

    fn lines(&self) -> Vec<String> {
        let DatanodeDetailsProto {
            ip_address,
            host_name,
            ..
        } = &self.details;
        let (id, volumes, failed) = (
            self.details.uuid(),
            self.usage.storage.len(),
            self.failed_volumes(),
        );
        let mut lines = vec![
            format!(
                "Datanode: {id} ({}/{ip_address}/{host_name}/{} pipelines)",
                self.details.network_location(),
                self.pipelines.len()
            ),
            format!("Operational State: {}", self.state()),
            format!("Health State: {}", self.usage.health),
            format!("Total volume count: {volumes}"),
            format!("Healthy volume count: {}", volumes - failed.len()),
        ];
        lines.extend(
            (!failed.is_empty()).then(|| format!("Failed volumes:\n  {}", failed.join("\n  "))),
        );
        let adopted = self.adopted_volumes();
        lines.extend(
            (!adopted.is_empty()).then(|| format!("Adopted volumes:\n  {}", adopted.join("\n  "))),
        );
        lines.extend(self.draining_volumes());
        lines.push("Related pipelines:".to_owned());
        lines.extend(self.pipelines.iter().map(|pipeline| {
            let role = if pipeline.leader_id() == id {
                "Leader"
            } else {
                "Follower"
            };
            let (redundancy, state) = (Redundancy::of_pipeline(pipeline), pipeline_state(pipeline));
            format!(
                "{}/{redundancy}/{}/{state}/{role}",
                pipeline.id.text(),
                redundancy.kind().as_str_name()
            )
        }));
        if self.pipelines.is_empty() {
            lines.push("No related pipelines or the node is not in Healthy state.".to_owned());
        }
        lines.push(String::new());
        lines
    }
}

pub(super) async fn run(command: Command, admin: &Admin) -> Result<()> {
    match command {
        Command::List(args) => list(args, admin).await,
        Command::Usageinfo(args) => usage::run(args, admin).await,
        Command::Decommission(args) => drain::start(args, State::Decommissioning, 0, admin).await,
        Command::Maintenance { drain, end } => {
            drain::start(drain, State::EnteringMaintenance, end.unwrap_or(0), admin).await
        }
        Command::DrainDisk(args) => drain_disk::run(args, admin).await,
        Command::Recommission { hosts } => drain::recommission(hosts, admin).await,
        Command::Status(StatusCommand::Decommission(which)) => {
            drain::status(State::Decommissioning, &which, admin).await
        }
        Command::Status(StatusCommand::Maintenance(which)) => {
            drain::status(State::EnteringMaintenance, &which, admin).await
        }
    }
}

async fn list(args: ListArgs, admin: &Admin) -> Result<()> {
    let mut nodes: Vec<_> = Node::all(admin.status().await?).collect();
    nodes.retain(|node| args.selection.matches(&node.details) && args.states.matches(node));
    nodes.retain(|node| !args.nodes_with_failed_volumes || !node.failed_volumes().is_empty());
    let is_by_usage = args.most_used || args.least_used;
    if is_by_usage {
        usage::sort(&mut nodes, args.most_used);
    }
    nodes.truncate(args.length.unwrap_or(usize::MAX));
    let to_json = |node: &Node| match is_by_usage {
        true => merged(node.to_json(), usage::summary(node)),
        false => node.to_json(),
    };
    admin.print(
        nodes.iter().map(to_json).collect(),
        nodes.iter().flat_map(Node::lines),
    )
}

#[derive(Args)]
pub(super) struct TopologyArgs {
    #[command(flatten)]
    states: StateFilter,
    /// Groups by location.
    #[arg(short, long)]
    order: bool,
    /// Also prints UUIDs.
    #[arg(short, long)]
    full: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn print_topology(
    args: TopologyArgs,
    target: &Target,
    config: Config,
) -> Result<()> {
    let admin = target.admin(config, args.json).await?;
    let all = Node::all(admin.status().await?);
    let nodes: Vec<_> = all.filter(|node| args.states.matches(node)).collect();
    let line = |node: &Node| {
        let DatanodeDetailsProto {
            ip_address,
            host_name,
            ..
        } = &node.details;
        let id = if args.full {
            format!("{}/", node.details.uuid())
        } else {
            String::new()
        };
        let ports = NodeJson(&node.details).ports();
        let ports: Vec<_> = ports.map(|(name, port)| format!("{name}={port}")).collect();
        match args.order {
            true => format!(" {id}{ip_address}({host_name}) {}", node.state()),
            false => format!(
                " {id}{ip_address}({host_name}):{}    {}    {}",
                ports.join(","),
                node.state(),
                node.details.network_location()
            ),
        }
    };
    let mut lines = Vec::new();
    for health in HEALTH_STATES {
        let mut group: Vec<_> = nodes
            .iter()
            .filter(|node| node.usage.health == health)
            .map(|node| (node.details.network_location(), line(node)))
            .collect();
        group.sort_by_key(|(rack, _)| *rack);
        lines.extend((!group.is_empty()).then(|| format!("State = {health}")));
        for rack in group.chunk_by(|a, b| a.0 == b.0) {
            lines.extend(args.order.then(|| format!("Location: {}", rack[0].0)));
            lines.extend(rack.iter().map(|(_, line)| line.clone()));
        }
    }
    admin.print(nodes.iter().map(Node::to_json).collect(), lines)
}
