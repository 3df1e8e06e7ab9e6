//! Datanodes, pipelines and sizes as Apache Ozone's `admin` commands print them.

use ozone_model::Redundancy;
use ozone_proto::hdds::{DatanodeDetailsProto, Pipeline};
use ozone_shell::json::Instant;
use ozone_shell::{ReplicationView, redundancy_parser};
use serde_json::{Value, json};

use super::node_json::{NodeJson, id_json};

/// The options that select a replication.
#[derive(clap::Args)]
pub(super) struct ReplicationArgs {
    /// Replication type.
    #[arg(short = 't', long = "type", alias = "replication-type", ignore_case = true, value_parser = ["RATIS", "EC"])]
    kind: Option<String>,
    /// Number of replicas, or an erasure code such as rs-3-2-1024k.
    #[arg(short, long, short_alias = 'f', aliases = ["factor", "filter-by-factor", "replication-factor"], ignore_case = true, value_parser = redundancy_parser())]
    replication: Option<Redundancy>,
}

impl ReplicationArgs {
    pub(super) fn matches(&self, redundancy: Redundancy) -> bool {
        self.replication.is_none_or(|wanted| redundancy == wanted)
            && self
                .kind
                .as_ref()
                .is_none_or(|kind| kind.eq_ignore_ascii_case(redundancy.kind().as_str_name()))
    }

    /// Returns the redundancy of something new.
    pub(super) fn redundancy(&self) -> anyhow::Result<Redundancy> {
        let redundancy = self.replication.unwrap_or(Redundancy::ONE);
        anyhow::ensure!(
            self.matches(redundancy),
            "--type RATIS needs --replication ONE or THREE, and --type EC a scheme such as rs-3-2-1024k"
        );
        Ok(redundancy)
    }
}

pub(super) fn replication_json(redundancy: Redundancy) -> Value {
    json!(ReplicationView::new(redundancy))
}

/// Formats a size as `251.97 GB`, or as `1 GB` if it is exact.
pub(super) fn size(bytes: u64) -> String {
    let units = [("PB", 50), ("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((name, shift)) if bytes.trailing_zeros() >= shift => {
            format!("{} {name}", bytes >> shift)
        }
        Some((name, shift)) => format!("{:.2} {name}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

/// Formats a datanode as `uuid(host/ip)`.
pub(super) fn node_name(node: &DatanodeDetailsProto) -> String {
    format!("{}({}/{})", node.uuid(), node.host_name, node.ip_address)
}

/// Appends the fields of one JSON object to another.
pub(super) fn merged(mut object: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, more) {
        fields.extend(more);
    }
    object
}

pub(super) fn pipeline_state(pipeline: &Pipeline) -> &'static str {
    pipeline
        .state()
        .as_str_name()
        .trim_start_matches("PIPELINE_")
}

pub(super) fn has_member(pipeline: &Pipeline, node: &DatanodeDetailsProto) -> bool {
    pipeline
        .members
        .iter()
        .any(|member| member.uuid == node.uuid)
}

/// Returns the name of each member with the number of its unit, or 0.
fn numbered_members(pipeline: &Pipeline) -> impl Iterator<Item = (String, u32)> {
    let units = pipeline
        .member_replica_indexes
        .iter()
        .copied()
        .chain(std::iter::repeat(0));
    pipeline.members.iter().map(node_name).zip(units)
}

pub(super) fn pipeline_line(pipeline: &Pipeline) -> String {
    let member = |(name, unit)| format!(" {{{name}, ReplicaIndex: {unit}}},");
    format!(
        "Pipeline{{ Id: {}, Nodes: [{}], ReplicationConfig: {}, State:{}, leaderId:{}, CreationTimestamp{}[Etc/UTC]}}",
        pipeline.id.text(),
        numbered_members(pipeline).map(member).collect::<String>(),
        Redundancy::of_pipeline(pipeline),
        pipeline_state(pipeline),
        pipeline.leader_id(),
        Instant(pipeline.creation_time_stamp()),
    )
}

pub(super) fn pipeline_json(pipeline: &Pipeline) -> Value {
    let (members, details) = (&pipeline.members, |node| NodeJson(node).details());
    let nodes: Value = members.iter().map(details).collect();
    let leader = members.iter().find(|it| it.uuid() == pipeline.leader_id());
    let changed = Instant(pipeline.creation_time_stamp());
    json!({
        "id": { "id": pipeline.id.text() },
        "replicationConfig": replication_json(Redundancy::of_pipeline(pipeline)),
        "replicaIndexes": numbered_members(pipeline).collect::<Value>(),
        "nodesInOrder": nodes,
        "leaderId": pipeline.leader_id.as_deref().map(id_json),
        "creationTimestamp": changed,
        "suggestedLeaderId": pipeline.suggested_leader_text().as_deref().map(id_json),
        "stateEnterTime": changed,
        "empty": members.is_empty(),
        "type": pipeline.r#type().as_str_name(),
        "pipelineState": pipeline_state(pipeline),
        "nodes": nodes,
        "healthy": pipeline.healthy(),
        "closestNode": nodes.get(0),
        "firstNode": nodes.get(0),
        "leaderNode": leader.map(details),
    })
}
