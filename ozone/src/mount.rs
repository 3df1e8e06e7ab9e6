//! `ozone mount`: serves a cluster as a FUSE filesystem.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Error, Result, bail};
use clap::Args;
use ozone_cli::MountOrigin;
use ozone_client::{Client, ClientConfig};
use ozone_common::config::{Config, HostPort, om_nodes};
use ozone_fs::{MountOptions, MountedFs};
use tokio::time::{Instant, timeout};

use crate::deaths::{self, Records};
use crate::notices::Notices;
use crate::{monitoring, mount_helper, signals};

/// How long a mount in progress gets to complete after a stop signal.
const MOUNT_GRACE: Duration = Duration::from_secs(2);

/// Pacing: how long mount(8) waits for an OM with `bg`.
const FOREGROUND_TIME: Duration = Duration::from_secs(5);

/// Default port of the OM.
const OM_PORT: u16 = 9862;

/// Arguments of `ozone mount`.
#[derive(Args)]
#[command(after_help = crate::help::describe_mount_options())]
pub(crate) struct MountArgs {
    /// OM addresses as host[:port], separated by commas. The default port is 9862. Or the id of a configured OM service.
    /// May end in :/PATH, the volume, bucket or directory to mount.
    om: String,
    /// Empty directory to mount on.
    mountpoint: PathBuf,
    /// Comma-separated mount options, as listed below. May be repeated.
    #[arg(short = 'o', value_name = "OPTIONS")]
    options: Vec<String>,
}

/// Mounts the filesystem and serves it until a stop signal or an unmount.
pub(crate) async fn run(args: MountArgs, config: Config) -> Result<()> {
    let mut client = ClientConfig::from_config(&config)?;
    let (servers, path) = split_source(&args.om);
    client.om = om_addresses(servers, &config)?;
    let mut options = MountOptions {
        source: args.om.clone(),
        guard: std::env::current_exe().ok(),
        ..MountOptions::default()
    };
    for list in &args.options {
        options.apply(list)?;
    }
    if !path.is_empty() {
        options.subdir = format!("{path}/{}", options.subdir);
    }
    if options.background {
        // Later, no terminal shows the error.
        ozone_fs::check(&args.mountpoint, &options).await?;
    }
    let client = connect(options.client_config(client), &options).await?;
    let mut record = None;
    if let Some(records) = Records::of_host(&client) {
        records.report_deaths(&client).await;
        record = records.add(&client).await;
    }
    options.guard_input = deaths::guard_input(&client, &config, record.as_deref());
    let monitored = Arc::new(OnceLock::new());
    let _monitoring = match options.metrics.clone() {
        Some(address) => {
            Some(monitoring::of_mount(address, &config, &client, monitored.clone()).await?)
        }
        None => None,
    };
    let origin = MountOrigin::of(&client, &options.subdir).await;
    // Install the handlers first: a signal may arrive as soon as the mount is visible.
    let mut signals = signals::StopSignals::watch()?;
    let mut mounting = pin!(ozone_fs::mount(client.clone(), &args.mountpoint, options));
    let (mounted, stop_requested) = tokio::select! {
        mounted = &mut mounting => (mounted, false),
        () = signals.recv() => match timeout(MOUNT_GRACE, mounting).await {
            Ok(mounted) => (mounted, true),
            Err(_) => bail!("interrupted before the mount completed"),
        },
    };
    let mounted = mounted?;
    announce(origin, &mounted).await;
    let mounted = monitored.get_or_init(|| mounted);
    let stop_requested = stop_requested || !mount_helper::release();
    let stop = async {
        if !stop_requested {
            signals.recv().await;
        }
    };
    tokio::select! {
        ended = mounted.wait() => ended.map_err(Error::from),
        () = stop => signals::unmount(mounted, &mut signals).await,
    }
}

/// Lets commands accept paths in the mount. The mount itself works without that.
pub(crate) async fn announce(origin: MountOrigin, mounted: &MountedFs) {
    if let Err(error) = origin.announce(mounted.path()).await {
        tracing::info!(%error, "commands will refuse paths in this mount: check that /sys is mounted, and mount again");
    }
}

/// Splits `OM:/PATH`, `OM/PATH` or `ofs://OM/PATH`. The path may be missing.
fn split_source(source: &str) -> (&str, &str) {
    let source = source.strip_prefix("ofs://").unwrap_or(source);
    let (servers, path) = source.split_at(source.find('/').unwrap_or(source.len()));
    (servers.strip_suffix(':').unwrap_or(servers), path)
}

/// Expands the id of a configured OM service, or parses a list of addresses.
fn om_addresses(list: &str, config: &Config) -> Result<Vec<String>> {
    let services = config.get_list("ozone.om.service.ids")?;
    if services.iter().any(|service| service == list) {
        let config = config.with([("ozone.om.internal.service.id", list)])?;
        let nodes = om_nodes(&config)?;
        return Ok(nodes.iter().map(|node| node.address.to_string()).collect());
    }
    let parse = |om| Ok(HostPort::parse_with(om, OM_PORT)?.to_string());
    list.split(',').map(parse).collect()
}

/// Connects, and prints a notice while the OM is unreachable. An OM may start later than its mounts.
async fn connect(config: ClientConfig, options: &MountOptions) -> Result<Client> {
    let _notices = Notices::start();
    let unlimited = options.background.then_some(Duration::MAX);
    let (began, limit) = (
        Instant::now(),
        options.retry.or(unlimited).unwrap_or_default(),
    );
    let mut connecting = pin!(async {
        loop {
            match Client::connect(config.clone()).await {
                Err(error) if error.is_transient() && began.elapsed() < limit => {
                    tracing::warn!(%error, "not mounted yet: retrying");
                }
                connected => return connected,
            }
        }
    });
    if options.background {
        if let Ok(connected) = timeout(FOREGROUND_TIME, &mut connecting).await {
            return Ok(connected?);
        }
        eprintln!("ozone: the filesystem will be mounted when an OM answers");
        if !mount_helper::release() {
            bail!("interrupted before the mount completed");
        }
    }
    Ok(connecting.await?)
}
