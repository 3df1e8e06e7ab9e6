//! `ozone admin containerbalancer` and `ozone admin replicationmanager`. Options and output are those of Apache Ozone.

use anyhow::{Error, Result};
use clap::{Args, Subcommand};
use ozone_common::units::parse_size;
use ozone_proto::scm::{
    BalancerConfig, BalancerStatus, ContainerMove, GetBalancerRequest,
    SetReplicationManagerRequest, StartBalancerRequest, StopBalancerRequest,
};
use ozone_shell::json::Instant;
use serde_json::{Value, json};

use super::target::{Admin, call};
use super::view::size;

const MINUTE_MS: u64 = 60_000;

#[derive(Subcommand)]
pub(super) enum ReplicationCommand {
    /// Prints whether the repair of containers is running.
    Status,
    /// Resumes repairs.
    Start,
    /// Stops repairs, drains and the balancer's moves until `start`.
    Stop,
}

pub(super) async fn run_replication(command: ReplicationCommand, admin: &Admin) -> Result<()> {
    let (stopped, message) = match command {
        ReplicationCommand::Status => {
            let status = admin.status().await?;
            return print_state(
                "ReplicationManager",
                !status.replication_stopped && !status.safe_mode,
                admin,
            );
        }
        ReplicationCommand::Start => (false, "Starting ReplicationManager..."),
        ReplicationCommand::Stop => (
            true,
            "Stopping ReplicationManager...\nLost replicas are not replaced until it is started again.",
        ),
    };
    call!(admin.set_replication_manager(SetReplicationManagerRequest { stopped }))?;
    admin.confirm(message)
}

fn state_line(name: &str, is_running: bool) -> String {
    format!("{name} is {}Running.", if is_running { "" } else { "Not " })
}

fn print_state(name: &str, is_running: bool, admin: &Admin) -> Result<()> {
    admin.print(
        json!({ "running": is_running }),
        [state_line(name, is_running)],
    )
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Moves closed containers from full datanodes to empty ones, until all are within the threshold.
    Start(StartArgs),
    /// Stops the current run.
    Stop,
    /// Stops the current run, and prevents automatic runs until `resume`.
    Pause,
    /// Allows the balancer to start automatically again.
    Resume,
    /// Prints whether the balancer runs.
    Status {
        /// Also prints the progress of the current or last run.
        #[arg(short, long)]
        verbose: bool,
    },
}

#[derive(Args)]
pub(super) struct StartArgs {
    /// Percentage points by which a datanode's utilization may differ from the average.
    #[arg(short, long, default_value_t = 10.0)]
    threshold: f64,
    /// Maximum number of iterations; -1 for no limit.
    #[arg(short, long, default_value_t = 10, allow_negative_numbers = true, value_parser = parse_iterations)]
    iterations: u32,
    /// Percentage of the datanodes that take part in an iteration; at least two do.
    #[arg(short = 'd', long, default_value_t = 20, value_name = "PERCENT")]
    max_datanodes_percentage_to_involve_per_iteration: u32,
    /// Maximum amount of data that an iteration moves, in GB or with a unit.
    #[arg(short = 's', long, default_value = "500", value_parser = parse_gigabytes, value_name = "SIZE")]
    max_size_to_move_per_iteration_in_gb: u64,
    /// Maximum amount of data that one datanode receives in an iteration.
    #[arg(short = 'e', long, default_value = "26", value_parser = parse_gigabytes, value_name = "SIZE")]
    max_size_entering_target_in_gb: u64,
    /// Maximum amount of data that one datanode sends in an iteration.
    #[arg(short = 'l', long, default_value = "26", value_parser = parse_gigabytes, value_name = "SIZE")]
    max_size_leaving_source_in_gb: u64,
    /// Pause between iterations.
    #[arg(long, default_value_t = 0, value_name = "MINUTES")]
    balancing_iteration_interval_minutes: u32,
    /// Time after which an iteration gives up its remaining moves.
    #[arg(long, default_value_t = 65, value_name = "MINUTES")]
    move_timeout_minutes: u32,
    /// Only these datanodes take part: UUIDs, or hosts with an optional port.
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    include_datanodes: Vec<String>,
    /// These datanodes do not take part.
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    exclude_datanodes: Vec<String>,
    /// Only prints the moves of the first iteration.
    #[arg(long)]
    dry_run: bool,
}

/// Returns 0 for no limit.
fn parse_iterations(count: &str) -> Result<u32, &'static str> {
    match count.parse() {
        _ if count == "-1" => Ok(0),
        Ok(count @ 1..) => Ok(count),
        _ => Err("expected a positive number, or -1 for no limit"),
    }
}

fn parse_gigabytes(size: &str) -> Result<u64> {
    match size.ends_with(char::is_numeric) {
        true => parse_size(&format!("{size}GB")).map_err(Error::from),
        false => parse_size(size).map_err(Error::from),
    }
}

pub(super) async fn run(command: Command, admin: &Admin) -> Result<()> {
    match command {
        Command::Start(args) => start(args, admin).await,
        Command::Stop => stop(None, "stopped", admin).await,
        Command::Pause => stop(Some(true), "paused", admin).await,
        Command::Resume => stop(Some(false), "resumed", admin).await,
        Command::Status { verbose } => {
            let status = call!(admin.get_balancer(GetBalancerRequest {}))?;
            let mut lines = vec![state_line("ContainerBalancer", is_running(&status))];
            if status.run.as_ref().is_some_and(|it| it.paused) {
                lines.push(
                    "Automatic runs are paused until `ozone admin containerbalancer resume`."
                        .to_owned(),
                );
            }
            if status.disk_balance_bytes > 0 {
                lines.push(format!(
                    "Left to move between the disks within datanodes: about {}.",
                    size(status.disk_balance_bytes)
                ));
            }
            lines.extend(verbose.then(|| details(&status)).into_iter().flatten());
            admin.print(to_json(&status), lines)
        }
    }
}

async fn stop(pause: Option<bool>, done: &str, admin: &Admin) -> Result<()> {
    call!(admin.stop_balancer(StopBalancerRequest { pause }))?;
    admin.confirm(&format!("Container Balancer {done}."))
}

async fn start(args: StartArgs, admin: &Admin) -> Result<()> {
    let config = Some(BalancerConfig {
        threshold: args.threshold,
        iterations: args.iterations,
        max_datanodes_percent: args.max_datanodes_percentage_to_involve_per_iteration,
        max_bytes: args.max_size_to_move_per_iteration_in_gb,
        max_bytes_entering: args.max_size_entering_target_in_gb,
        max_bytes_leaving: args.max_size_leaving_source_in_gb,
        interval_ms: u64::from(args.balancing_iteration_interval_minutes) * MINUTE_MS,
        move_timeout_ms: u64::from(args.move_timeout_minutes) * MINUTE_MS,
        included: args.include_datanodes,
        excluded: args.exclude_datanodes,
        automatic: false,
    });
    let dry_run = args.dry_run;
    let status = call!(admin.start_balancer(StartBalancerRequest { config, dry_run }))?;
    if !dry_run {
        return admin.confirm("Container Balancer started successfully.");
    }
    let line = |it: &ContainerMove| {
        format!(
            "Container {} ({}): {} -> {}",
            it.container_id,
            size(it.bytes),
            it.source,
            it.target
        )
    };
    let mut lines = vec![format!(
        "Dry run, nothing was changed. The first iteration would have {} moves.",
        status.moves.len()
    )];
    lines.extend(
        status
            .moves
            .iter()
            .map(line)
            .chain(status.run.map(|run| run.stop_reason)),
    );
    admin.print(status.moves.iter().map(move_json).collect(), lines)
}

fn is_running(status: &BalancerStatus) -> bool {
    status
        .run
        .as_ref()
        .is_some_and(|run| run.stop_reason.is_empty())
}

fn move_json(it: &ContainerMove) -> Value {
    json!({ "containerID": it.container_id, "source": it.source, "target": it.target, "bytes": it.bytes, "done": it.done })
}

fn to_json(status: &BalancerStatus) -> Value {
    let run = status.run.clone().unwrap_or_default();
    let time = |ms| (ms > 0).then_some(Instant(ms));
    json!({
        "running": is_running(status),
        "automatic": run.config.as_ref().is_some_and(|it| it.automatic),
        "paused": run.paused,
        "remainingBytes": status.remaining_bytes,
        "diskBalanceBytes": status.disk_balance_bytes,
        "startedAt": time(run.started_ms),
        "stoppedAt": time(run.stopped_ms),
        "stopReason": run.stop_reason,
        "iterations": run.iterations,
        "movedContainers": run.moved_containers,
        "movedBytes": run.moved_bytes,
        "failedContainers": run.failed_containers,
        "moves": status.moves.iter().map(move_json).collect::<Value>(),
    })
}

fn details(status: &BalancerStatus) -> Vec<String> {
    let Some(run) = status.run.as_ref().filter(|it| it.started_ms > 0) else {
        return Vec::new();
    };
    let row = |key: &str, value: &dyn std::fmt::Display| format!("{key:<50} {value}");
    let mut lines = vec![
        format!("Started at: {}", Instant(run.started_ms)),
        match run.config.as_ref().filter(|it| !it.automatic) {
            Some(config) => row("Threshold", &config.threshold),
            None => row("Started by", &"a change of datanodes or disks"),
        },
        row("Completed iterations", &run.iterations),
        row("Moved containers", &run.moved_containers),
        row("Moved data size", &size(run.moved_bytes)),
        row("Failed to move containers", &run.failed_containers),
    ];
    match is_running(status) {
        true => lines.extend([
            row(
                "Estimated data size left to move",
                &size(status.remaining_bytes),
            ),
            "Current iteration info:".to_owned(),
            row("Iteration number", &(run.iterations + 1)),
            row(
                "Size scheduled to move",
                &size(status.moves.iter().map(|it| it.bytes).sum()),
            ),
            row("Scheduled to move containers", &status.moves.len()),
            row(
                "Already moved containers",
                &status.moves.iter().filter(|it| it.done).count(),
            ),
        ]),
        false => lines.extend([
            format!("Stopped at: {}", Instant(run.stopped_ms)),
            format!("Stop reason: {}", run.stop_reason),
        ]),
    }
    lines
}
