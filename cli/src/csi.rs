//! `ozone csi`: the two plugins of the CSI driver.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use ozone_client::ClientConfig;
use ozone_common::names::validate_volume_name;
use ozone_config::Config;
use ozone_csi::{CsiError, MountCommand, NodeOptions};
use ozone_fs::MountOptions;

use crate::host::credentials::Holder;
use crate::signals::StopSignals;

/// Arguments of `ozone csi`.
#[derive(Args)]
pub(crate) struct CsiArgs {
    #[command(subcommand)]
    plugin: Plugin,
    #[arg(skip)]
    global_options: Vec<OsString>,
}

#[derive(Subcommand)]
enum Plugin {
    /// Creates, expands, clones and deletes buckets, and takes their snapshots. Needs an administrator's certificate.
    Controller {
        /// The Unix socket for the sidecars.
        socket: PathBuf,
        /// The volume for new buckets. Default: the S3 volume.
        #[arg(long, value_name = "NAME")]
        volume: Option<String>,
    },
    /// Mounts buckets for the pods of this node. Needs root, and the certificate of a mount.
    Node {
        /// The Unix socket for the kubelet, at the same path as on the node.
        socket: PathBuf,
        /// The name of the node in Kubernetes.
        #[arg(long)]
        name: String,
        /// Directory for the records that let a restarted plugin resume the mounts.
        #[arg(long, value_name = "DIR")]
        state_dir: PathBuf,
        /// The socket of `ozone descriptor-store`, which keeps the mounts alive while the plugin restarts.
        #[arg(long, value_name = "SOCKET")]
        descriptor_store: PathBuf,
        /// The kubelet's directory plugins_registry, in which the plugin registers itself.
        #[arg(long, value_name = "DIR")]
        registry: Option<PathBuf>,
    },
}

impl CsiArgs {
    /// Records the global options, which the mounts of the node plugin get too.
    pub(crate) fn pass_on(&mut self, conf: Option<&Path>, sets: &[String], logs_json: bool) {
        let options = &mut self.global_options;
        if let Some(file) = conf {
            options.extend([OsString::from("--conf"), OsString::from(file)]);
        }
        for pair in sets {
            options.extend([OsString::from("--set"), OsString::from(pair)]);
        }
        options.extend(logs_json.then(|| OsString::from("--log-json")));
    }

    /// Returns the client file of a host that this plugin uses.
    pub(crate) fn holders(&self) -> &'static [Holder] {
        match self.plugin {
            Plugin::Controller { .. } => &[Holder::Administrator],
            Plugin::Node { .. } => &[Holder::Mount],
        }
    }
}

/// Serves a plugin until a stop signal.
pub(crate) async fn run(args: CsiArgs, config: Config) -> Result<()> {
    let client = ClientConfig::for_service(&config)?;
    let mut signals = StopSignals::watch()?;
    match args.plugin {
        Plugin::Controller { socket, volume } => {
            let of_s3 = config.get_str("ozone.s3g.volume.name")?;
            let volume = volume.unwrap_or_else(|| of_s3.to_owned());
            validate_volume_name(&volume, false).context("invalid --volume")?;
            ozone_csi::serve_controller(&socket, volume, client, signals.recv()).await?;
        }
        Plugin::Node {
            socket,
            name,
            state_dir,
            descriptor_store,
            registry,
        } => {
            // By the id of a service, each new mount gets the OMs of its own time.
            let services = config.get_list("ozone.om.service.ids")?;
            let oms = match services.as_slice() {
                [only] => only.clone(),
                _ => client.om.join(","),
            };
            let mount = MountCommand {
                program: std::env::current_exe().context("cannot find this program")?,
                global_options: args.global_options,
                oms,
                descriptor_store,
                check_options: |list| {
                    let applied = MountOptions::default().apply(list);
                    applied.map_err(|error| CsiError::Invalid(error.to_string()))
                },
            };
            let options = NodeOptions {
                name,
                socket,
                state_dir,
                registry,
                mount,
            };
            ozone_csi::serve_node(options, client, signals.recv()).await?;
        }
    }
    Ok(())
}
