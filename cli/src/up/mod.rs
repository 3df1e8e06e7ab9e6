//! `ozone up`: SCMs, OMs, datanodes, the gateways and Recon in one process. They use the same sockets and disk
//! formats as standalone servers. The first start formats the directory, and later starts reuse it.

mod https;
mod plan;
mod ports;
mod probe;
mod shrink;
mod start;
mod summary;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Error, Result, anyhow, bail};
use clap::Args;
use ozone_client::Client;
use ozone_common::report;
use ozone_config::Config;
use ozone_datanode::DatanodeServer;
use ozone_fs::{MountError, MountOptions, MountedFs};
use ozone_gateway::Server;
use ozone_model::Redundancy;
use ozone_recon::ReconServer;
use ozone_shell::MountOrigin;
use ozone_telemetry::TelemetryError;

use self::plan::{Plan, plan, shared_config};
pub(crate) use self::plan::{counts, hand_over};
use self::probe::Readiness;
pub(crate) use self::start::{datanode_config, first_servers};
pub(crate) use self::start::{om_config, scm_config};
use crate::daemon::blocking;
use crate::error::describe;
use crate::mount::deaths::Records;
use crate::{output, signals};

/// Arguments of `ozone up`.
#[derive(Args, Clone)]
pub(crate) struct UpArgs {
    /// Directory for the cluster's data, metadata and log. Created if missing.
    #[arg(long, default_value = "ozone-data")]
    pub(crate) dir: PathBuf,
    /// Mounts the cluster on this empty directory. Created if missing.
    #[arg(long)]
    mount: Option<PathBuf>,
    /// Comma-separated mount options: see `ozone mount --help`. May be repeated.
    #[arg(short = 'o', value_name = "OPTIONS", requires = "mount")]
    options: Vec<String>,
    /// Number of datanodes, which cannot be reduced later. Default: 3 for a new cluster, otherwise unchanged.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=50))]
    datanodes: Option<u16>,
    /// Number of OMs, which only --shrink reduces. Default: 1 for a new cluster, otherwise unchanged.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=5))]
    oms: Option<u16>,
    /// Number of SCMs, which only --shrink reduces. Default: 1 for a new cluster, otherwise unchanged.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=5))]
    scms: Option<u16>,
    /// Decommissions all OMs and SCMs but the first, keeps their directories under other names, and exits.
    #[arg(long, conflicts_with_all = ["mount", "oms", "scms"])]
    shrink: bool,
    /// Only prints the plan of --shrink.
    #[arg(long, requires = "shrink")]
    dry_run: bool,
    /// Default replication: ONE, THREE or an erasure code such as rs-3-2-1024k. If omitted, THREE with at least three
    /// datanodes, otherwise ONE.
    #[arg(long, value_parser = ozone_shell::redundancy_parser())]
    replication: Option<Redundancy>,
    /// Picks free ports instead of the default ones. An existing cluster keeps its ports unless they are in use.
    #[arg(long)]
    auto_ports: bool,
    /// While security is off, opens the servers, HttpFS and the console to all users of this host. Each can then act as root.
    #[arg(long)]
    allow_other_users: bool,
    /// Runs no Recon, and so no console. `ozone doctor` still works.
    #[arg(long)]
    no_recon: bool,
    /// Makes the mount and the gateways call the OM over the network, as they do from another host.
    #[arg(long)]
    no_local_calls: bool,
}

/// Creates the cluster directory if it is missing.
pub(crate) fn prepare_dir(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)
        .map_err(|e| anyhow!("{}: {e}: --dir must be a writable directory", dir.display()))
}

/// Formats a logging error, with a remedy if the log file cannot be opened.
pub(crate) fn explain_log_error(error: &TelemetryError) -> Error {
    match error {
        TelemetryError::LogFile { source, .. } if source.kind() != ErrorKind::StorageFull => {
            anyhow!("{error}: --dir must be a writable directory")
        }
        other => anyhow!("{other}"),
    }
}

/// Appends a remedy if `error` reports a full disk.
pub(crate) fn explain(dir: &Path, error: Error) -> Error {
    let text = describe(&error);
    if !text.contains("No space left on device") {
        return error;
    }
    anyhow!(
        "{text}: the disk of {} is full: free some space and start again",
        dir.display()
    )
}

struct Cluster {
    servers: start::Servers,
    client: Client,
    s3: Server,
    httpfs: Server,
    _https: Option<https::Renewal>,
    /// `None` with `--no-recon`. The cluster also runs if Recon has failed to start.
    recon: Option<Result<ReconServer>>,
    om_address: String,
    /// Shared by the servers and the client.
    config: Config,
}

/// The state of a cluster that is ready for use.
struct ReadyState {
    /// Set if the cluster cannot accept writes.
    warning: Option<String>,
    mounted: Option<MountedFs>,
    signals: signals::StopSignals,
}

/// Runs the cluster until a stop signal, an unmount or a fatal error.
pub(crate) async fn run(args: UpArgs, config: Config) -> Result<()> {
    let started = Instant::now();
    let requested = args.clone();
    let plan = blocking(move || plan(&requested)).await??;
    if args.shrink && plan.recorded.is_empty() {
        bail!("{} holds no cluster: correct --dir", plan.dir.display());
    }
    if args.dry_run {
        return shrink::print_plan(&plan);
    }
    if !args.auto_ports {
        ports::check_free(&plan.ports, &config)?;
    }
    let config = shared_config(&args, &config, &plan)?;
    let mount_target = check_mount(&args).await?;
    let net = crate::daemon::network(&config, args.allow_other_users).await?;
    let mut cluster = start::start(
        &plan.dir,
        &config,
        &plan.ports,
        plan.counts,
        &net,
        !args.no_local_calls,
    )
    .await?;
    let ReadyState {
        warning,
        mounted,
        mut signals,
    } = match bring_up(&cluster, &plan, mount_target).await {
        Ok(up) => up,
        Err(error) => {
            stop(cluster).await;
            return Err(error);
        }
    };
    if args.shrink {
        return shrink::run(cluster, plan).await;
    }
    if !args.no_recon {
        cluster.recon = Some(start::start_recon(&plan.dir, &cluster.config, net).await);
    }
    print_status(summary::text(&args, &cluster, started.elapsed(), warning));
    let ended = tokio::select! {
        ended = until_stopped(mounted.as_ref(), &mut signals) => ended,
        error = cluster.servers.fatal_error() => Err(unmount_after_failure(&error, mounted.as_ref()).await),
    };
    stop(cluster).await;
    ended
}

/// Waits for a stop signal and unmounts, or returns after an external unmount.
async fn until_stopped(
    mounted: Option<&MountedFs>,
    signals: &mut signals::StopSignals,
) -> Result<()> {
    let Some(mounted) = mounted else {
        signals.recv().await;
        return Ok(());
    };
    tokio::select! {
        ended = mounted.wait() => {
            print_status("unmounted: stopping");
            ended.map_err(Error::from)
        }
        () = signals.recv() => signals::unmount(mounted, signals).await,
    }
}

/// Forces an unmount after a fatal error. Prints the reason first, because the shutdown may be slow.
async fn unmount_after_failure(reason: &str, mounted: Option<&MountedFs>) -> Error {
    report!("ozone: {reason}");
    if let Some(mounted) = mounted
        && let Err(lost) = signals::force_unmount(mounted).await
    {
        report!("ozone: {}", describe(&lost));
    }
    anyhow!("the cluster stopped after a fatal error")
}

/// Prints a status line. A broken stdout must not stop the cluster.
fn print_status(text: impl std::fmt::Display) {
    if let Err(error) = output::line(text) {
        tracing::warn!(error = describe(&error));
    }
}

/// Waits until the cluster is usable. A full disk is a warning for an existing cluster, and an error for a new one.
async fn ready(cluster: &Cluster, plan: &Plan) -> Result<Option<String>> {
    let list_failures = || {
        let nodes = cluster.servers.datanodes.iter().zip(1..);
        let of_node = |(node, n): (&DatanodeServer, u32)| {
            let failures = node.pipeline_failures().into_iter();
            failures.map(move |failure| format!("datanode {n}: {failure}"))
        };
        nodes.flat_map(of_node).collect()
    };
    let refused = match probe::wait_ready(&cluster.client, list_failures).await? {
        Readiness::Writable => return Ok(None),
        Readiness::Full(refused) => refused,
    };
    tracing::warn!(refused, "the disk is nearly full");
    let (dir, config) = (plan.dir.clone(), cluster.config.clone());
    let space_to_free = blocking(move || summary::space_to_free(&dir, &config)).await?;
    match plan.recorded.is_empty() {
        true => bail!(
            "no space left for a new cluster: {} is on a disk that is nearly full: free {space_to_free} and \
             start again ({refused})",
            plan.dir.display()
        ),
        false => Ok(Some(format!(
            "the disk of {} is nearly full: writes are refused until {space_to_free} are freed \
             (hdds.datanode.volume.min.free.space is reserved); reading and deleting work",
            plan.dir.display()
        ))),
    }
}

/// Validates the mount point and options, before any server starts.
async fn check_mount(args: &UpArgs) -> Result<Option<(PathBuf, MountOptions)>> {
    let mut options = MountOptions {
        source: "ozone".to_owned(),
        reaper: std::env::current_exe().ok(),
        ..MountOptions::default()
    };
    for list in &args.options {
        options.apply(list)?;
    }
    anyhow::ensure!(
        options.metrics.is_none(),
        "the mount option metrics is for `ozone mount`: here, /prom of the OM includes the mount"
    );
    let Some(path) = args.mount.clone() else {
        return Ok(None);
    };
    let mut checked = ozone_fs::check(&path, &options).await;
    if matches!(checked, Err(MountError::Missing(_))) {
        tokio::fs::create_dir_all(&path).await.map_err(|error| {
            let path = path.display();
            anyhow!(
                "mount point {path} does not exist, and cannot be created: {error}: correct --mount"
            )
        })?;
        checked = ozone_fs::check(&path, &options).await;
    }
    checked?;
    Ok(Some((path, options)))
}

/// Waits for readiness, records the ports and mounts the filesystem.
async fn bring_up(
    cluster: &Cluster,
    plan: &Plan,
    mount_target: Option<(PathBuf, MountOptions)>,
) -> Result<ReadyState> {
    let records = Records::of_embedded_cluster(&plan.dir);
    records.report_deaths(&cluster.client).await;
    let warning = ready(cluster, plan).await?;
    if plan.ports != plan.recorded {
        let (dir, ports) = (plan.dir.clone(), plan.ports.clone());
        blocking(move || ports::record(&dir, &ports)).await??;
    }
    // Install the handlers first: a signal may arrive as soon as the mount or the summary is visible.
    let signals = signals::StopSignals::watch()?;
    let mounted = match mount_target {
        Some((path, options)) => {
            // The gateways have deadlines, and a mount has none.
            let config = options.client_config(cluster.client.config().clone());
            let client = Client::connect(config).await?;
            records.add(&client).await;
            let origin = MountOrigin::of(&client, &options.subdir).await;
            let mounted = ozone_fs::mount(client, &path, options).await?;
            crate::mount::announce(origin, &mounted).await;
            Some(mounted)
        }
        None => None,
    };
    Ok(ReadyState {
        warning,
        mounted,
        signals,
    })
}

async fn stop(cluster: Cluster) {
    tokio::join!(cluster.s3.shutdown(), cluster.httpfs.shutdown());
    cluster.client.close().await;
    if let Some(Ok(recon)) = cluster.recon {
        recon.shutdown().await;
    }
    cluster.servers.stop().await;
}
