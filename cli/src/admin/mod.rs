//! `ozone admin`. It has one module for each group of commands.

mod backup;
mod balancer;
mod cert;
mod compact;
mod container;
mod datanode;
mod drain;
mod drain_disk;
mod encryption;
mod fsck;
mod namespace;
mod node_json;
mod ok_to_stop;
pub(crate) mod om;
mod pipeline;
mod replicas;
mod safemode;
mod scm;
mod table;
mod target;
mod upgrade;
mod usage;
mod view;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use ozone_config::Config;

use self::target::{Admin, Target};
use crate::error::fail;

/// Arguments of `ozone admin`.
#[derive(Args)]
pub(crate) struct AdminArgs {
    #[command(subcommand)]
    command: AdminCommand,
}

impl AdminArgs {
    /// Whether the exit codes 1 and 2 describe the cluster, so that a failure of the command needs another.
    pub(crate) fn is_check(&self) -> bool {
        matches!(self.command, AdminCommand::Fsck(_))
    }
}

#[derive(Subcommand)]
enum AdminCommand {
    /// Takes, lists, verifies and restores backups of the metadata.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Issues, lists and revokes certificates, and rotates the root CA. Run it on the host of a running SCM to issue a
    /// certificate.
    #[command(subcommand)]
    Cert(cert::Command),
    /// Frees the space of overwritten and deleted data below a path now, and defragments its files.
    Compact(compact::CompactArgs),
    /// Lists, inspects, creates and closes containers.
    Container(OnScm<container::Command>),
    /// Evens out the utilization of datanodes.
    #[command(name = "containerbalancer")]
    ContainerBalancer(OnScm<balancer::Command>),
    /// Lists datanodes, and takes them out of service.
    Datanode(OnScm<DatanodeCommand>),
    /// Creates, lists and rotates the keys of encryption at rest.
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// Checks that the datanodes have all data of files and snapshots, and finds unreferenced blocks.
    Fsck(ozone_fsck::FsckArgs),
    /// Lists, creates and closes pipelines.
    Pipeline(OnScm<pipeline::Command>),
    /// Lists the datanodes by health or by location.
    #[command(name = "printTopology")]
    PrintTopology {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        args: datanode::TopologyArgs,
    },
    /// Starts and stops the repair of containers.
    #[command(name = "replicationmanager")]
    ReplicationManager(OnScm<balancer::ReplicationCommand>),
    /// Shows the usage of volumes, buckets and directories.
    #[command(subcommand)]
    Namespace(namespace::NamespaceCommand),
    /// Administers the Ozone Manager.
    #[command(subcommand)]
    Om(om::OmCommand),
    /// Shows and changes SCM's safe mode.
    Safemode(safemode::SafeModeArgs),
    /// Administers the Storage Container Managers.
    Scm(scm::ScmAdminArgs),
    /// Shows and finalizes a rolling upgrade.
    Upgrade(OnScm<upgrade::Command>),
}

#[derive(Subcommand)]
enum DatanodeCommand {
    #[command(flatten)]
    Manage(datanode::Command),
    /// Checks that all data stays readable and writable if these datanodes stop now.
    OkToStop(ok_to_stop::OkToStopArgs),
}

/// A group of commands that SCM's leader answers.
#[derive(Args)]
struct OnScm<C: Subcommand> {
    #[command(flatten)]
    target: Target,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: C,
}

impl<C: Subcommand> OnScm<C> {
    async fn run(
        self,
        config: Config,
        run: impl AsyncFnOnce(C, &Admin) -> Result<()>,
    ) -> Result<()> {
        run(self.command, &self.target.admin(config, self.json).await?).await
    }
}

pub(crate) async fn run(args: AdminArgs, config: Config) -> ExitCode {
    let done = match args.command {
        AdminCommand::Backup(command) => backup::run(command, config).await,
        AdminCommand::Cert(cert) => cert::run(cert, config).await,
        AdminCommand::Compact(args) => return ozone_shell::exit(compact::run(args, &config).await),
        AdminCommand::Encryption(command) => {
            return as_request(encryption::run(command, &config)).await;
        }
        AdminCommand::Container(args) => args.run(config, container::run).await,
        AdminCommand::ContainerBalancer(args) => args.run(config, balancer::run).await,
        AdminCommand::Datanode(OnScm {
            target,
            json,
            command,
        }) => match command {
            DatanodeCommand::Manage(command) => {
                let args = OnScm {
                    target,
                    json,
                    command,
                };
                args.run(config, datanode::run).await
            }
            DatanodeCommand::OkToStop(args) => {
                return ok_to_stop::run(args, &target, config, json).await;
            }
        },
        AdminCommand::Pipeline(args) => args.run(config, pipeline::run).await,
        AdminCommand::PrintTopology { target, args } => {
            datanode::print_topology(args, &target, config).await
        }
        AdminCommand::ReplicationManager(args) => args.run(config, balancer::run_replication).await,
        AdminCommand::Fsck(args) => return fsck::run(args, config).await,
        AdminCommand::Scm(args) => scm::run(args, config).await,
        AdminCommand::Upgrade(args) => {
            args.run(config.clone(), async |command, admin| {
                upgrade::run(command, admin, config).await
            })
            .await
        }
        AdminCommand::Safemode(args) => {
            return safemode::run(args, config).await.unwrap_or_else(fail);
        }
        AdminCommand::Namespace(command) => {
            return as_request(namespace::run(command, &config)).await;
        }
        AdminCommand::Om(command) => return as_request(om::run(command, &config)).await,
    };
    done.map_or_else(fail, |()| ExitCode::SUCCESS)
}

/// Runs a command under one request id. Its errors and exit codes are those of `ozone sh`.
pub(crate) async fn as_request(command: impl Future<Output = ozone_shell::Result<()>>) -> ExitCode {
    ozone_shell::exit(ozone_telemetry::request::begin("admin", Box::pin(command)).await)
}
