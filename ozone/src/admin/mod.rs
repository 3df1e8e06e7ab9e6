//! `ozone admin`. The `cert` commands issue certificates for users and joining servers. They run on an SCM host: read
//! access to the CA key there allows issuing a certificate for any identity.

mod balancer;
mod container;
mod datanode;
mod drain;
mod fsck;
mod node_json;
mod ok_to_stop;
mod pipeline;
mod safemode;
mod scm;
mod target;
mod usage;
mod view;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ozone_common::config::Config;
use ozone_common::units::parse_duration;
use ozone_scm::{CertificateFor, ScmOptions};

use self::target::{Admin, Target};
use crate::daemon::text;
use crate::output;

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
    /// Issues certificates. Run this on the host of a running SCM.
    #[command(subcommand)]
    Cert(CertCommand),
    /// Lists, inspects, creates and closes containers.
    Container(OnScm<container::Command>),
    /// Evens out the utilization of datanodes.
    #[command(name = "containerbalancer")]
    ContainerBalancer(OnScm<balancer::Command>),
    /// Lists datanodes, and takes them out of service.
    Datanode(OnScm<DatanodeCommand>),
    /// Checks that the datanodes have all data of files and snapshots, and finds unreferenced blocks.
    Fsck(fsck::FsckArgs),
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
    Namespace(ozone_cli::AdminNamespaceCommand),
    /// Administers the Ozone Manager.
    #[command(subcommand)]
    Om(ozone_cli::AdminOmCommand),
    /// Shows and changes SCM's safe mode.
    Safemode(safemode::SafeModeArgs),
    /// Administers the Storage Container Managers.
    Scm(scm::ScmAdminArgs),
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
        run: impl AsyncFnOnce(C, &Admin) -> Result<(), String>,
    ) -> Result<(), String> {
        run(self.command, &self.target.admin(config, self.json).await?).await
    }
}

#[derive(Subcommand)]
enum CertCommand {
    /// Issues a user certificate, for ozone.security.client.certificate.file.
    Client {
        /// User name. A mount that serves several users needs root, which may act as any user.
        user: String,
        /// Output file. It contains the private key, so only the user should be able to read it.
        file: PathBuf,
        /// Validity period, such as 30d. Default: hdds.x509.default.duration.
        #[arg(long, value_parser = parse_duration)]
        valid: Option<Duration>,
    },
    /// Issues a certificate with which new servers enroll, for ozone.security.join.certificate.file.
    Join {
        /// Output file. Keep it secret: its private key lets any host join the cluster as a server.
        file: PathBuf,
        /// Server roles that may enroll, separated by commas.
        #[arg(long = "as", value_delimiter = ',', default_values_t = [ServerRole::Om, ServerRole::Datanode])]
        kinds: Vec<ServerRole>,
        /// Validity period, such as 12h.
        #[arg(long, value_parser = parse_duration, default_value = "1d")]
        valid: Duration,
    },
}

/// The role of a joining server.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ServerRole {
    Om,
    Datanode,
    Scm,
}

impl std::fmt::Display for ServerRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Om => "om",
            Self::Datanode => "datanode",
            Self::Scm => "scm",
        })
    }
}

pub(crate) async fn run(args: AdminArgs, config: Config) -> ExitCode {
    let done = match args.command {
        AdminCommand::Cert(cert) => run_cert(cert, config).await,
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
        AdminCommand::Safemode(args) => {
            return safemode::run(args, config)
                .await
                .unwrap_or_else(crate::fail);
        }
        AdminCommand::Namespace(command) => {
            return ozone_cli::run_admin_namespace(command, &config).await;
        }
        AdminCommand::Om(command) => return ozone_cli::run_admin_om(command, &config).await,
    };
    done.map_or_else(crate::fail, |()| ExitCode::SUCCESS)
}

async fn run_cert(cert: CertCommand, config: Config) -> Result<(), String> {
    let options = ScmOptions::new(config);
    let (subject, valid, file) = match cert {
        CertCommand::Client { user, file, valid } => (CertificateFor::User(user), valid, file),
        CertCommand::Join { file, kinds, valid } => {
            let kinds = kinds.iter().map(|kind| kind.to_string().to_uppercase());
            (CertificateFor::Servers(kinds.collect()), Some(valid), file)
        }
    };
    issue(&options, subject, valid, &file).await?;
    output::line(format_args!(
        "wrote {}: it contains a private key, keep it secret",
        file.display()
    ))
}

/// Requests a certificate from the running SCM and writes the bundle to `file`.
pub(crate) async fn issue(
    options: &ScmOptions,
    subject: CertificateFor,
    valid: Option<Duration>,
    file: &Path,
) -> Result<(), String> {
    ozone_scm::issue(options, subject, valid, file)
        .await
        .map_err(text)
}
