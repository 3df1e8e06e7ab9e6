//! `ozone admin datanode usageinfo`.

use anyhow::{Result, bail};
use clap::Args;
use ozone_proto::space::Space;
use serde_json::{Value, json};

use super::datanode::{Node, Selection};
use super::node_json::NodeJson;
use super::target::Admin;
use super::view::size;

#[derive(Args)]
pub(super) struct UsageArgs {
    #[command(flatten)]
    selection: Selection,
    /// Shows the most utilized datanodes, which is the default.
    #[arg(short, long, conflicts_with = "least_used")]
    most_used: bool,
    /// Shows the least utilized datanodes.
    #[arg(short, long)]
    least_used: bool,
    /// Number of datanodes to show, unless specific ones are named.
    #[arg(short, long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
}

fn space(node: &Node) -> Space {
    Space::of(node.usage.storage.iter())
}

fn percent(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

fn utilization(node: &Node) -> f64 {
    let space = space(node);
    percent(space.used, space.attainable())
}

pub(super) fn sort(nodes: &mut [Node], most_used_first: bool) {
    nodes.sort_by(|a, b| utilization(a).total_cmp(&utilization(b)));
    if most_used_first {
        nodes.reverse();
    }
}

/// Returns the fields that `datanode list` adds when it sorts by usage.
pub(super) fn summary(node: &Node) -> Value {
    let space = space(node);
    json!({ "used": space.used, "capacity": space.attainable(), "percentUsed": utilization(node) })
}

/// A name and its bytes.
type Part = (&'static str, u64);

/// Returns the name, the capacity, and the used and available bytes, of the filesystems and of Ozone's part of them.
fn figures(node: &Node) -> [(&'static str, u64, [Part; 2]); 2] {
    let space = space(node);
    let parts = |used, available| [("Used", used), ("Available", available)];
    let free = space.remaining.saturating_add(space.reserved);
    [
        (
            "Filesystem",
            space.capacity,
            parts(space.capacity.saturating_sub(free), free),
        ),
        (
            "Ozone",
            space.attainable(),
            parts(space.used, space.remaining),
        ),
    ]
}

/// Returns the bytes of the filesystems that are neither Ozone's capacity nor its spare space: other files take them.
fn reserved(space: Space) -> u64 {
    space
        .capacity
        .saturating_sub(space.attainable())
        .saturating_sub(space.reserved)
}

fn to_json(node: &Node) -> Value {
    let space = space(node);
    let mut fields = json!({
        "datanodeDetails": NodeJson(&node.details).details(),
        "committed": node.usage.committed,
        "freeSpaceToSpare": space.reserved,
        "reserved": reserved(space),
        "containerCount": node.usage.container_count,
        "pipelineCount": node.pipelines.len(),
    });
    for (name, capacity, parts) in figures(node) {
        let name = name.to_lowercase();
        fields[format!("{name}Capacity")] = capacity.into();
        for (part, bytes) in parts {
            fields[format!("{name}{part}")] = bytes.into();
            fields[format!("{name}{part}Percent")] = percent(bytes, capacity).into();
        }
    }
    fields
}

fn to_text(node: &Node) -> String {
    let row = |name: &str, value: &dyn std::fmt::Display| format!("{name:<24}: {value} \n");
    let bytes_row = |name: &str, bytes| row(name, &format_args!("{bytes} B ({})", size(bytes)));
    let mut text = row("ID", &node.details.uuid());
    text += &row("IP Address", &node.details.ip_address);
    text += &row("Hostname", &node.details.host_name);
    for (name, capacity, parts) in figures(node) {
        text += &bytes_row(&format!("{name} Capacity"), capacity);
        for (part, bytes) in parts {
            text += &bytes_row(&format!("{name} {part}"), bytes);
            // Ozone's spelling.
            let whole = if (name, part) == ("Ozone", "Available") {
                "capacity"
            } else {
                "Capacity"
            };
            text += &row(
                &format!("{name} {part} %"),
                &format_args!(
                    "{:.2}% ({name} {part}/{name} {whole})",
                    percent(bytes, capacity)
                ),
            );
        }
    }
    let (space, committed) = (space(node), node.usage.committed);
    text + &row("Pipeline(s)", &node.pipelines.len())
        + &row("Container(s)", &node.usage.container_count)
        + &bytes_row("Container Pre-allocated", committed)
        // Unlike Apache Ozone, SCM reserves no space for the growth of open containers.
        + &bytes_row("Remaining Allocatable", space.remaining)
        + &bytes_row("Free Space To Spare", space.reserved)
        + &bytes_row("Reserved", reserved(space))
}

pub(super) async fn run(args: UsageArgs, admin: &Admin) -> Result<()> {
    let all = Node::all(admin.status().await?);
    let mut nodes: Vec<_> = all
        .filter(|node| args.selection.matches(&node.details))
        .collect();
    sort(&mut nodes, !args.least_used);
    if args.selection.is_all() {
        nodes.retain(|node| node.usage.health != "DEAD");
        nodes.truncate(args.count as usize);
    } else if nodes.is_empty() {
        bail!("No datanode matches: `ozone admin datanode list` shows their ids and addresses");
    }
    let title = format!("Usage Information ({} Datanodes)\n", nodes.len());
    admin.print(
        nodes.iter().map(to_json).collect(),
        [title].into_iter().chain(nodes.iter().map(to_text)),
    )
}
