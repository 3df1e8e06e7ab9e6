//! `ozone mount`: serves a cluster as a FUSE filesystem.
//!
//! The command is the [`guard`], which holds the connection to the kernel. It runs the same command line again as the
//! [`server`], and replaces that process after a crash and for an upgrade (docs/design/caching.md).

mod channel;
pub(crate) mod deaths;
pub(crate) mod guard;
mod held;
pub(crate) mod helper;
pub(crate) mod profile;
pub(crate) mod server;
pub(crate) mod store;
pub(crate) mod warmup;

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use ozone_config::{Config, HostPort, om_nodes};
use ozone_fs::MountedFs;
use ozone_shell::MountOrigin;

/// Environment variable that makes `ozone mount` a server. Its value is one of the next three.
const SERVER_ENV: &str = "OZONE_MOUNT_SERVER";
/// The server that mounts.
const FIRST: &str = "first";
/// One that follows a crash.
const RESTART: &str = "restart";
/// One that may have another release or configuration than the last.
const UPGRADE: &str = "upgrade";

/// Environment variable with the mount's [`ozone_fs::fixed_traits`]. The next server cannot read the ledger while the last one serves.
const TRAITS_ENV: &str = "OZONE_MOUNT_TRAITS";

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
    /// Socket of an `ozone descriptor-store`, which keeps the mount alive while this command is not running. A stop
    /// signal then leaves the mount in place, and the next start resumes it.
    #[arg(long, value_name = "SOCKET")]
    descriptor_store: Option<PathBuf>,
    /// For the CSI driver: locks the mounted bucket against all other mounts with this option.
    #[arg(long, hide = true)]
    exclusive: bool,
}

/// Whether a guard has started this process.
pub(crate) fn is_server() -> bool {
    std::env::var_os(SERVER_ENV).is_some()
}

/// Lets commands accept paths in the mount. The mount itself works without that.
pub(crate) async fn announce(origin: MountOrigin, mounted: &MountedFs) {
    if let Err(error) = origin.announce(mounted.path()).await {
        tracing::info!(%error, "commands will refuse paths in this mount: check that /sys is mounted, and mount again");
    }
}

/// Splits `OM:/PATH`, `OM/PATH` or `ofs://OM/PATH`. The path may be missing.
pub(crate) fn split_source(source: &str) -> (&str, &str) {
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
