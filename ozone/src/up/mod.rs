//! `ozone up`: SCM, the OM, datanodes and the S3 gateway in one process. They use the same sockets and disk formats as
//! standalone servers. The first start formats the directory, and later starts reuse it.

mod ports;
mod probe;
mod start;
mod summary;

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, ValueEnum};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use ozone_client::Client;
use ozone_common::config::Config;
use ozone_common::telemetry::TelemetryError;
use ozone_datanode::DatanodeServer;
use ozone_fs::{MountOptions, MountedFs};
use ozone_om::OmServer;
use ozone_s3::S3Server;
use ozone_scm::ScmServer;

use self::ports::Ports;
use self::probe::Readiness;
use crate::daemon::blocking;
use crate::{output, signals};

/// Default number of datanodes in a new cluster.
const DEFAULT_DATANODES: u16 = 3;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReplicationFactor {
    /// One replica.
    #[value(name = "ONE", alias = "1", alias = "one")]
    One,
    /// Three replicas, on different datanodes.
    #[value(name = "THREE", alias = "3", alias = "three")]
    Three,
}

/// Arguments of `ozone up`.
#[derive(Args)]
pub(crate) struct UpArgs {
    /// Directory for the cluster's data, metadata and log. Created if missing.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Mounts the cluster on this empty directory.
    #[arg(long)]
    mount: Option<PathBuf>,
    #[arg(short = 'o', help = crate::mount::options_help(), value_name = "OPTIONS", requires = "mount")]
    options: Vec<String>,
    /// Number of datanodes, which cannot be reduced later. Default: 3 for a new cluster, otherwise unchanged.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=50))]
    datanodes: Option<u16>,
    /// Default replication factor. If omitted, THREE with at least three datanodes, otherwise ONE.
    #[arg(long)]
    replication: Option<ReplicationFactor>,
    /// Picks free ports instead of the default ones. An existing cluster keeps its ports unless they are in use.
    #[arg(long)]
    auto_ports: bool,
}

/// Creates the cluster directory if it is missing.
pub(crate) fn prepare_dir(dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir)
        .map_err(|e| format!("{}: {e}: --dir must be a writable directory", dir.display()))
}

/// Formats a logging error, with a remedy if the log file cannot be opened.
pub(crate) fn explain_log_error(error: &TelemetryError) -> String {
    match error {
        TelemetryError::LogFile { source, .. } if source.kind() != ErrorKind::StorageFull => {
            format!("{error}: --dir must be a writable directory")
        }
        other => other.to_string(),
    }
}

/// Appends a remedy if `error` reports a full disk.
pub(crate) fn explain(dir: &Path, error: String) -> String {
    match error.contains("No space left on device") {
        true => format!(
            "{error}: the disk of {} is full: free some space and start again",
            dir.display()
        ),
        false => error,
    }
}

struct Cluster {
    scm: ScmServer,
    om: OmServer,
    datanodes: Vec<DatanodeServer>,
    client: Client,
    s3: S3Server,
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

/// The settings and reservations that are fixed before any server starts.
struct Plan {
    dir: PathBuf,
    /// Held as long as the cluster runs.
    _lock: Flock<File>,
    datanodes: u16,
    ports: Ports,
    /// The reserved port range, with `--auto-ports`.
    _port_range: Option<ports::PortRange>,
    /// Ports of the last successful start. Empty for a new cluster.
    recorded: Ports,
}

/// Runs the cluster until a stop signal, an unmount or a fatal error.
pub(crate) async fn run(args: UpArgs, config: Config) -> Result<(), String> {
    let started = Instant::now();
    ozone_om::server::check_config(&config).map_err(|e| e.to_string())?;
    let (dir, requested, auto) = (args.dir.clone(), args.datanodes, args.auto_ports);
    let plan = blocking(move || plan(&dir, requested, auto)).await??;
    if !args.auto_ports {
        ports::check_free(&plan.ports, &config)?;
    }
    let config = shared_config(&args, &config, &plan)?;
    let mount_target = check_mount(&args).await?;
    let cluster = start::start(&plan.dir, &config, (&plan.ports, plan.datanodes)).await?;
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
    print_status(summary::text(&args, &cluster, started.elapsed(), warning));
    let ended = tokio::select! {
        ended = until_stopped(mounted.as_ref(), &mut signals) => ended,
        error = cluster.fatal_error() => Err(unmount_after_failure(&error, mounted.as_ref()).await),
    };
    stop(cluster).await;
    ended
}

/// Waits for a stop signal and unmounts, or returns after an external unmount.
async fn until_stopped(
    mounted: Option<&MountedFs>,
    signals: &mut signals::StopSignals,
) -> Result<(), String> {
    let Some(mounted) = mounted else {
        signals.recv().await;
        return Ok(());
    };
    tokio::select! {
        ended = mounted.wait() => {
            print_status("unmounted: stopping");
            ended.map_err(|error| error.to_string())
        }
        () = signals.recv() => signals::unmount(mounted, signals).await,
    }
}

/// Forces an unmount after a fatal error. Prints the reason first, because the shutdown may be slow.
async fn unmount_after_failure(reason: &str, mounted: Option<&MountedFs>) -> String {
    eprintln!("ozone: {reason}");
    if let Some(mounted) = mounted
        && let Err(lost) = signals::force_unmount(mounted).await
    {
        eprintln!("ozone: {lost}");
    }
    "the cluster stopped after a fatal error".to_owned()
}

impl Cluster {
    /// Waits for a fatal error of the OM or SCM.
    async fn fatal_error(&self) -> String {
        tokio::select! {
            om = self.om.fatal_error() => format!("the OM has stopped: {om}"),
            scm = self.scm.fatal_error() => format!("SCM has stopped: {scm}"),
        }
    }
}

/// Prints a status line. A broken stdout must not stop the cluster.
fn print_status(text: impl std::fmt::Display) {
    if let Err(error) = output::line(text) {
        tracing::warn!(error);
    }
}

/// Locks and inspects the directory, and chooses the ports. Blocks.
fn plan(dir: &Path, requested: Option<u16>, auto_ports: bool) -> Result<Plan, String> {
    let lock = lock(dir)?;
    let dir = std::path::absolute(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let recorded = ports::recorded(&dir)?;
    let existing = ports::datanodes(&recorded);
    let datanodes = count_datanodes(&dir, requested, existing)?;
    check_server_dirs(&dir, existing)?;
    let (ports, range) = match auto_ports {
        true => ports::free(&recorded, datanodes).map(|(ports, range)| (ports, Some(range)))?,
        false => (ports::fixed(&recorded, datanodes), None),
    };
    Ok(Plan {
        _lock: lock,
        datanodes,
        ports,
        _port_range: range,
        recorded,
        dir,
    })
}

/// Returns the number of datanodes to run. Rejects fewer than exist, because data would become unreachable.
fn count_datanodes(dir: &Path, requested: Option<u16>, existing: u16) -> Result<u16, String> {
    match requested {
        None if existing == 0 => Ok(DEFAULT_DATANODES),
        None => Ok(existing),
        Some(requested) if requested < existing => Err(format!(
            "{} has {existing} datanodes, so --datanodes {requested} could make data \
             unreachable: use --datanodes {existing} or omit the option",
            dir.display()
        )),
        Some(requested) => Ok(requested),
    }
}

/// Fails if a server directory of an existing cluster is missing or empty. Its disk may just be unmounted, so it must
/// not be formatted again. Blocks.
fn check_server_dirs(dir: &Path, datanodes: u16) -> Result<(), String> {
    let is_missing = |name: &String| match std::fs::read_dir(dir.join(name)) {
        // A fresh filesystem that has only `lost+found` counts as empty.
        Ok(entries) => {
            let names = entries.flatten().map(|entry| entry.file_name());
            names.filter(|name| name != "lost+found").count() == 0
        }
        // The server reports other errors when it starts.
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    let servers = ["scm", "om"].map(str::to_owned).into_iter();
    let missing = servers.filter(|_| datanodes > 0).find(is_missing);
    if let Some(name) = missing {
        return Err(format!(
            "{} is missing or empty, but should hold the cluster's metadata: mount its disk or restore a backup",
            dir.join(name).display()
        ));
    }
    let Some(name) = (0..datanodes).map(start::datanode_dir).find(is_missing) else {
        return Ok(());
    };
    let path = dir.join(name);
    let path = path.display();
    Err(format!(
        "{path} is missing or empty, but should hold a datanode's blocks: mount its disk or restore it; if it \
         is permanently lost, run `mkdir -p {path}/data` to start an empty datanode"
    ))
}

/// Locks the directory against other `ozone up` processes. Blocks.
fn lock(dir: &Path) -> Result<Flock<File>, String> {
    let path = dir.join("up.lock");
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|e| format!("{}: {e}", path.display()))?;
    let mut lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
        if errno != Errno::EWOULDBLOCK {
            return format!("{}: cannot be locked: {}", path.display(), errno.desc());
        }
        let holder = std::fs::read_to_string(&path).unwrap_or_default();
        let dir = dir.display();
        format!(
            "{dir} is in use by another `ozone up` (process {}): stop it or use another --dir",
            holder.trim()
        )
    })?;
    let written = lock
        .set_len(0)
        .and_then(|()| writeln!(lock, "{}", std::process::id()));
    match written {
        // The pid is only informational.
        Err(full) if full.kind() == ErrorKind::StorageFull => Ok(lock),
        Err(e) => Err(format!("{}: {e}", path.display())),
        Ok(()) => Ok(lock),
    }
}

fn shared_config(args: &UpArgs, config: &Config, plan: &Plan) -> Result<Config, String> {
    if args.replication == Some(ReplicationFactor::Three) && plan.datanodes < 3 {
        return Err("--replication THREE needs --datanodes 3 or more".to_owned());
    }
    let replication = args.replication.unwrap_or(match plan.datanodes {
        ..3 => ReplicationFactor::One,
        _ => ReplicationFactor::Three,
    });
    let factor = match replication {
        ReplicationFactor::One => "ONE",
        ReplicationFactor::Three => "THREE",
    };
    let mut pairs = ports::shared(&plan.ports);
    let set = [
        ("ozone.server.default.replication", factor.to_owned()),
        ("hdds.scm.safemode.min.datanode", plan.datanodes.to_string()),
        ("hdds.heartbeat.interval", "1s".to_owned()),
        ("ozone.scm.stale.node.interval", "5s".to_owned()),
        ("ozone.scm.dead.node.interval", "15s".to_owned()),
        ("ozone.block.deleting.service.interval", "10s".to_owned()),
    ];
    pairs.extend(set.map(|(key, value)| (key.to_owned(), value)));
    // The user's settings take precedence.
    pairs.retain(|(key, _)| !config.is_set(key));
    config.with(pairs).map_err(|e| e.to_string())
}

/// Waits until the cluster is usable. A full disk is a warning for an existing cluster, and an error for a new one.
async fn ready(cluster: &Cluster, plan: &Plan) -> Result<Option<String>, String> {
    let list_failures = || {
        let nodes = cluster.datanodes.iter().zip(1..);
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
        true => Err(format!(
            "no space left for a new cluster: {} is on a disk that is nearly full: free {space_to_free} and \
             start again ({refused})",
            plan.dir.display()
        )),
        false => Ok(Some(format!(
            "the disk of {} is nearly full: writes are refused until {space_to_free} are freed \
             (hdds.datanode.volume.min.free.space is reserved); reading and deleting work",
            plan.dir.display()
        ))),
    }
}

/// Validates the mount point and options, before any server starts.
async fn check_mount(args: &UpArgs) -> Result<Option<(PathBuf, MountOptions)>, String> {
    let mut options = MountOptions {
        source: "ozone".to_owned(),
        guard: std::env::current_exe().ok(),
        ..MountOptions::default()
    };
    for list in &args.options {
        options.apply(list).map_err(|e| e.to_string())?;
    }
    let Some(path) = args.mount.clone() else {
        return Ok(None);
    };
    let checked = ozone_fs::check(&path, &options).await;
    checked.map_err(|e| e.to_string())?;
    Ok(Some((path, options)))
}

/// Waits for readiness, records the ports and mounts the filesystem.
async fn bring_up(
    cluster: &Cluster,
    plan: &Plan,
    mount_target: Option<(PathBuf, MountOptions)>,
) -> Result<ReadyState, String> {
    let warning = ready(cluster, plan).await?;
    if plan.ports != plan.recorded {
        let (dir, ports) = (plan.dir.clone(), plan.ports.clone());
        blocking(move || ports::record(&dir, &ports)).await??;
    }
    // Install the handlers first: a signal may arrive as soon as the mount or the summary is visible.
    let signals = signals::StopSignals::watch()?;
    let mounted = match mount_target {
        Some((path, options)) => {
            let mounted = ozone_fs::mount(cluster.client.clone(), &path, options).await;
            Some(mounted.map_err(|e| e.to_string())?)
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
    cluster.s3.shutdown().await;
    cluster.client.close().await;
    cluster.om.shutdown().await;
    for datanode in cluster.datanodes {
        datanode.shutdown().await;
    }
    cluster.scm.shutdown().await;
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn missing_server_directories_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let check = |datanodes| check_server_dirs(dir.path(), datanodes);
        assert_eq!(check(0), Ok(()));
        for name in ["scm", "om", "datanode-1", "datanode-2"] {
            let path = dir.path().join(name);
            let refused = check(2).unwrap_err();
            assert!(refused.contains(&path.display().to_string()), "{refused}");
            // Like the mount point of an unmounted disk.
            std::fs::create_dir(&path).unwrap();
            assert_eq!(check(2).unwrap_err(), refused);
            std::fs::create_dir(path.join("data")).unwrap();
        }
        assert_eq!(check(2), Ok(()));
    }

    #[test]
    fn reducing_the_datanode_count_is_rejected() {
        let count = |requested, existing| count_datanodes(Path::new("/c"), requested, existing);
        assert_eq!(count(None, 0), Ok(3));
        assert_eq!(count(None, 1), Ok(1));
        assert_eq!(count(Some(4), 3), Ok(4));
        let refused = count(Some(1), 3).unwrap_err();
        for words in ["/c", "3 datanodes", "--datanodes 1", "--datanodes 3"] {
            assert!(refused.contains(words), "{refused}");
        }
    }
}
