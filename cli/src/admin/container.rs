//! `ozone admin container`. Options and output are those of Apache Ozone.

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use ozone_common::report;
use ozone_model::Redundancy;
use ozone_proto::hdds::{ContainerInfoProto, LifeCycleState};
use ozone_proto::scm::{
    AbandonContainerRequest, CloseContainerRequest, ContainerSample, CreateContainerRequest,
    GetContainerReportRequest, GetContainerRequest, GetContainerResponse, ListContainersRequest,
    ReplicaInfo,
};
use ozone_shell::json::Instant;
use serde_json::{Value, json};

use super::node_json::{NodeJson, id_json};
use super::target::{Admin, call, or_stdin, print_json};
use super::view::{
    ReplicationArgs, pipeline_json, pipeline_line, pipeline_state, replication_json,
};

const STATES: [&str; 7] = [
    "OPEN",
    "CLOSING",
    "QUASI_CLOSED",
    "CLOSED",
    "DELETING",
    "DELETED",
    "RECOVERING",
];
const HEALTH_STATES: [&str; 16] = [
    "HEALTHY",
    "UNDER_REPLICATED",
    "MIS_REPLICATED",
    "OVER_REPLICATED",
    "MISSING",
    "UNHEALTHY",
    "EMPTY",
    "OPEN_UNHEALTHY",
    "QUASI_CLOSED_STUCK",
    "OPEN_WITHOUT_PIPELINE",
    "UNHEALTHY_UNDER_REPLICATED",
    "UNHEALTHY_OVER_REPLICATED",
    "MISSING_UNDER_REPLICATED",
    "QUASI_CLOSED_STUCK_UNDER_REPLICATED",
    "QUASI_CLOSED_STUCK_OVER_REPLICATED",
    "QUASI_CLOSED_STUCK_MISSING",
];
/// The problems that SCM reports, the worst first.
const BY_HARM: [&str; 11] = [
    "MISSING",
    "QUASI_CLOSED_STUCK_MISSING",
    "UNHEALTHY_UNDER_REPLICATED",
    "UNHEALTHY",
    "UNHEALTHY_OVER_REPLICATED",
    "QUASI_CLOSED_STUCK_UNDER_REPLICATED",
    "UNDER_REPLICATED",
    "OPEN_UNHEALTHY",
    "QUASI_CLOSED_STUCK",
    "QUASI_CLOSED_STUCK_OVER_REPLICATED",
    "OVER_REPLICATED",
];
/// Containers in one request.
const PAGE_SIZE: u32 = 4096;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists containers as JSON.
    List(ListArgs),
    /// Shows containers with their replicas.
    Info {
        /// Container ids; - reads them from standard input.
        #[arg(required = true, allow_negative_numbers = true)]
        ids: Vec<String>,
        /// Also prints the pipeline.
        #[arg(long)]
        verbose: bool,
    },
    /// Counts the containers by state and by health.
    Report,
    /// Closes a container, so that it takes no more blocks.
    Close {
        /// Container id.
        id: i64,
    },
    /// Declares a container lost after all its replicas, or too many of its shards, are gone. This is final: if a disk
    /// returns, copy the files that become readable again.
    ///
    /// If replicas remain but all lack the last writes, only those writes are declared lost.
    /// The same applies if only decommissioned datanodes may have the last commits.
    Abandon {
        /// Container id.
        id: i64,
        /// Confirms the loss of the data.
        #[arg(long, required = true)]
        force: bool,
    },
    /// Creates an empty container. SCM does that by itself when it needs one.
    Create {
        /// The service that owns the container.
        #[arg(short, long, default_value = "OZONE")]
        owner: String,
        #[command(flatten)]
        replication: ReplicationArgs,
    },
}

#[derive(Args)]
pub(super) struct ListArgs {
    /// The first container id.
    #[arg(short, long, default_value_t = 0)]
    start: i64,
    /// Maximum number of containers. Default: all
    #[arg(short, long)]
    count: Option<usize>,
    /// Lists all containers, even with --count.
    #[arg(short, long)]
    all: bool,
    /// Only containers in this state.
    #[arg(long, value_parser = STATES)]
    state: Option<String>,
    #[command(flatten)]
    replication: ReplicationArgs,
}

pub(super) async fn run(command: Command, admin: &Admin) -> Result<()> {
    match command {
        Command::List(args) => list(args, admin).await,
        Command::Info { ids, verbose } => info(or_stdin(ids).await?, verbose, admin).await,
        Command::Report => report(admin).await,
        Command::Close { id: container_id } => {
            let found = call!(admin.get_container(GetContainerRequest { container_id }))?;
            match found.container.unwrap_or_default().state() {
                LifeCycleState::Open => {
                    call!(admin.close_container(CloseContainerRequest { container_id })).map(drop)
                }
                state => admin.confirm(&format!(
                    "Container {container_id} is in {} state",
                    state.as_str_name().to_lowercase()
                )),
            }
        }
        Command::Abandon { id, .. } => {
            call!(admin.abandon_container(AbandonContainerRequest { container_id: id }))?;
            admin.confirm(&format!(
                "The lost data of container {id} is abandoned. Delete the files that `ozone admin fsck` names."
            ))
        }
        Command::Create { owner, replication } => {
            let redundancy = replication.redundancy()?;
            let new = call!(admin.create_container(CreateContainerRequest {
                scheme: redundancy.ec_config(),
                factor: redundancy.factor().into(),
                owner
            }))?;
            let id = new.container.as_ref().map_or(0, |it| it.container_id);
            let line = format!("Container {id} is created with replication config {redundancy}.");
            admin.print(info_json(&new), [line])
        }
    }
}

fn to_json(container: &ContainerInfoProto) -> Value {
    let state = container.state();
    json!({
        "state": state.as_str_name(),
        "stateEnterTime": Instant(container.state_enter_time().unsigned_abs()),
        "replicationConfig": replication_json(Redundancy::of_container(container)),
        "usedBytes": container.used_bytes,
        "numberOfKeys": container.number_of_keys,
        "lastUsed": Instant(container.last_used()),
        "owner": container.owner,
        "containerID": container.container_id,
        "deleteTransactionId": container.delete_transaction_id(),
        "sequenceId": container.sequence_id(),
        "healthState": container.health_state(),
        "open": matches!(state, LifeCycleState::Open | LifeCycleState::Closing),
        "deleted": state == LifeCycleState::Deleted,
    })
}

async fn list(args: ListArgs, admin: &Admin) -> Result<()> {
    let (mut start, mut found) = (args.start, Vec::new());
    let limit = args.count.filter(|_| !args.all).unwrap_or(usize::MAX);
    let matches = |it: &&ContainerInfoProto| {
        args.replication.matches(Redundancy::of_container(it))
            && args
                .state
                .as_ref()
                .is_none_or(|state| state == it.state().as_str_name())
    };
    while found.len() <= limit {
        let page = call!(admin.list_containers(ListContainersRequest {
            start,
            count: PAGE_SIZE
        }))?
        .containers;
        let Some(last) = page.last() else { break };
        start = last.container_id + 1;
        found.extend(page.iter().filter(matches).map(to_json));
    }
    if found.len() > limit {
        report!(
            "Displaying {limit} containers. Container list has more containers: use --all or --start."
        );
        found.truncate(limit);
    }
    print_json(&found.into())
}

fn replica_state(replica: &ReplicaInfo) -> &'static str {
    let state = replica
        .replica
        .as_ref()
        .map(|it| it.state())
        .unwrap_or_default();
    state.as_str_name().trim_start_matches("REPLICA_")
}

fn origin(replica: &ReplicaInfo) -> Option<&str> {
    Some(replica.origin.as_str()).filter(|id| !id.is_empty())
}

fn info_json(info: &GetContainerResponse) -> Value {
    let replica = |replica: &ReplicaInfo| {
        let report = replica.replica.clone().unwrap_or_default();
        let mut json = json!({
            "containerID": report.container_id,
            "state": replica_state(replica),
            "datanodeDetails": replica.datanode.as_ref().map(|node| NodeJson(node).details()),
            "placeOfBirth": origin(replica).map(id_json),
            "sequenceId": report.bcsid,
            "keyCount": report.block_count,
            "bytesUsed": report.used_bytes,
        });
        if report.replica_index > 0 {
            json["replicaIndex"] = report.replica_index.into();
        }
        json
    };
    let container = info.container.as_ref();
    json!({
        "writePipelineID": { "id": container.and_then(|it| it.pipeline_id.as_ref()).map(|id| id.text()) },
        "containerInfo": container.map(to_json),
        "pipeline": info.pipeline.as_ref().map(pipeline_json),
        "replicas": info.replicas.iter().map(replica).collect::<Value>(),
    })
}

fn info_text(info: &GetContainerResponse, verbose: bool) -> String {
    let container = info.container.clone().unwrap_or_default();
    let pipeline_id = container.pipeline_id.clone().unwrap_or_default().text();
    let location = |replica: &ReplicaInfo| {
        let node = replica.datanode.clone().unwrap_or_default();
        format!("{}/{}", node.uuid(), node.host_name)
    };
    let replica = |replica: &ReplicaInfo| {
        let (state, unit, sequence_id) = (
            replica_state(replica),
            replica.replica.as_ref().map_or(0, |it| it.replica_index),
            replica.replica.as_ref().map_or(0, |it| it.bcsid),
        );
        format!(
            "State: {state}; ReplicaIndex: {unit}; SequenceId: {sequence_id}; Origin: {}; Location: {}",
            origin(replica).unwrap_or("unknown"),
            location(replica)
        )
    };
    [
        format!("Container id: {}", container.container_id),
        match info.pipeline.as_ref().filter(|_| verbose) {
            Some(pipeline) => format!("Pipeline Info: {}", pipeline_line(pipeline)),
            None => format!("Pipeline id: {pipeline_id}"),
        },
        format!("Write PipelineId: {pipeline_id}"),
        format!(
            "Write Pipeline State: {}",
            info.pipeline.as_ref().map_or("CLOSED", pipeline_state)
        ),
        format!("Container State: {}", container.state().as_str_name()),
        format!("SequenceId: {}", container.sequence_id()),
        format!(
            "Datanodes: [{}]",
            info.replicas
                .iter()
                .map(location)
                .collect::<Vec<_>>()
                .join(",\n")
        ),
        format!(
            "Replicas: [{}]",
            info.replicas
                .iter()
                .map(replica)
                .collect::<Vec<_>>()
                .join(",\n")
        ),
    ]
    .join("\n")
}

async fn info(ids: Vec<String>, verbose: bool, admin: &Admin) -> Result<()> {
    let parse = |text: &String| text.parse::<i64>().ok().filter(|id| *id > 0);
    let invalid: Vec<_> = ids
        .iter()
        .filter(|id| parse(id).is_none())
        .cloned()
        .collect();
    if !invalid.is_empty() {
        bail!(
            "Container IDs must be positive integers. Invalid container IDs: {}",
            invalid.join(" ")
        );
    }
    let mut all = Vec::new();
    for container_id in ids.iter().filter_map(parse) {
        all.push(call!(
            admin.get_container(GetContainerRequest { container_id })
        )?);
    }
    let json = match &all[..] {
        [only] => info_json(only),
        all => all.iter().map(info_json).collect(),
    };
    let texts: Vec<_> = all.iter().map(|it| info_text(it, verbose)).collect();
    admin.print(json, [texts.join("\n\n")])
}

async fn report(admin: &Admin) -> Result<()> {
    let report = call!(admin.get_container_report(GetContainerReportRequest {}))?;
    let group = |name: &'static str| -> (&str, ContainerSample) {
        let found = report.groups.iter().find(|group| group.name == name);
        (
            name,
            found
                .and_then(|group| group.containers.clone())
                .unwrap_or_default(),
        )
    };
    let (states, health) = (STATES.map(group), HEALTH_STATES.map(group));
    let problems = || {
        health
            .iter()
            .filter(|(name, sample)| *name != "HEALTHY" && sample.count > 0)
    };
    let heading = |title: String| format!("{title}\n{}", "=".repeat(title.len()));
    let mut lines = vec![heading(format!(
        "Container Summary Report generated at {}",
        Instant(report.time_ms / 1000 * 1000)
            .to_string()
            .replace(".000Z", "Z")
    ))];
    for (title, groups) in [("State", &states[..]), ("Health", &health[..])] {
        lines.push(format!(
            "\n{}",
            heading(format!("Container {title} Summary"))
        ));
        lines.extend(
            groups
                .iter()
                .map(|(name, sample)| format!("{name}: {}", sample.count)),
        );
    }
    lines.push(String::new());
    lines.extend(problems().map(|(name, sample)| {
        let ids: Vec<_> = sample.ids.iter().map(|id| format!("#{id}")).collect();
        format!(
            "First {} {name} containers:\n{}\n",
            ids.len(),
            ids.join(", ")
        )
    }));
    let worst = BY_HARM.into_iter().find(|name| group(name).1.count > 0);
    let json = json!({
        "sampleLimit": report.sample_limit,
        "containerHealthState": worst.unwrap_or("HEALTHY"),
        "reportTimeStamp": report.time_ms,
        "stats": states.iter().chain(&health).map(|(name, sample)| (*name, sample.count)).collect::<Value>(),
        "samples": problems().map(|(name, sample)| (*name, sample.ids.clone())).collect::<Value>(),
    });
    admin.print(json, lines)
}
