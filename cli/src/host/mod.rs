//! Hosts that configure themselves: `ozone init`, `ozone join`, `ozone host` and `ozone disk`.
//!
//! The commands work on files and processes, so they run on a thread that may block.

mod account;
mod agent;
mod backup_key;
mod confinement;
mod control;
pub(crate) mod credentials;
pub(crate) mod discovery;
pub(crate) mod disk;
mod files;
mod fleet;
mod foreground;
mod fstab;
mod growth;
mod logs;
mod members;
mod preflight;
mod public;
mod restore;
mod service;
pub(crate) mod settings;
mod setup;
mod site;
mod supervisor;
mod systemd;
mod token;

use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;
use ozone_config::Config;

pub(crate) use self::account::{Tier, become_service_user};
pub(crate) use self::control::{Log, logs_and_monitors};
pub(crate) use self::logs::last_lines;
pub(crate) use self::service::Service;
pub(crate) use self::setup::{InitArgs, JoinArgs, init, join};
use self::site::Host;
pub(crate) use self::site::{create_conf_dir, load_or_generated, with_audit_dir};
use crate::daemon::blocking;

/// The subcommands of `ozone host`.
#[derive(Subcommand)]
pub(crate) enum HostCommand {
    /// Creates a join token, and prints the command to run on the new host. Run this on a manager.
    Token(token::TokenArgs),
    /// Lists the hosts of the cluster, and their services. Run this on a manager.
    List {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Checks whether the OMs, the SCMs and all data stay available while a host is off.
    OkToStop(fleet::stop::OkToStopArgs),
    /// Removes a dead host from the cluster, or drains and removes a running one. Run this on another manager.
    Remove(fleet::remove::RemoveArgs),
    /// Gives S3 and the console a public name, address or certificate, and prints their endpoints.
    Publish {
        #[command(flatten)]
        args: public::PublicArgs,
        /// First removes the public addresses and the certificate of this host.
        #[arg(long)]
        reset: bool,
    },
    /// Sets this host up from its options and environment, and runs its services in the foreground. For containers.
    Run(foreground::RunArgs),
    /// Tells new hosts that were started with `ozone host run --managers` to create their cluster, and waits until it
    /// exists. Needs OZONE_MANAGER_SECRET.
    Create {
        /// The first address in --managers.
        #[arg(default_value = "127.0.0.1")]
        manager: String,
    },
    /// Starts the given services of this host, or all of them.
    Start { services: Vec<Service> },
    /// Stops the given services of this host, or all of them. Warns if the cluster needs them.
    Stop { services: Vec<Service> },
    /// Checks the settings, restarts the given services of this host or all of them, and waits until they are ready.
    Restart {
        services: Vec<Service>,
        /// Restarts the services on all hosts, one host at a time, while the cluster stays available. Run this on a
        /// manager.
        #[arg(long)]
        all: bool,
        /// Also restarts a host that the cluster needs, such as its only manager. Clients wait during the restart.
        #[arg(long, requires = "all")]
        force: bool,
        /// Prints the result as JSON.
        #[arg(long, requires = "all")]
        json: bool,
    },
    /// Lists the services of this host. Fails unless all are ready.
    Status {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Checks the settings of a service.
    #[command(hide = true)]
    Check {
        service: Service,
        /// Assumes the default of this key.
        #[arg(long, value_name = "KEY")]
        without: Vec<String>,
    },
    /// Updates this host's copy of the cluster's members and settings.
    #[command(hide = true)]
    Fetch,
    /// Runs a service, and restarts it after a failure.
    #[command(hide = true)]
    Supervise { service: Service },
    /// Runs the additional datanodes of `ozone up` until other hosts have their data.
    #[command(hide = true)]
    Drain,
}

/// `ozone host`.
pub(crate) async fn run(command: HostCommand, config: Config) -> Result<ExitCode> {
    blocking(move || {
        let host = Host::of(config.clone());
        let outcome = match command {
            HostCommand::List { json } => fleet::list(config, json),
            HostCommand::OkToStop(args) => {
                return Ok(fleet::stop::run(args, config).unwrap_or_else(crate::doctor::unknown));
            }
            HostCommand::Remove(args) => fleet::remove::run(&args, config),
            HostCommand::Token(args) => token::run(&args, &host?),
            HostCommand::Publish { args, reset } => public::run(&args, reset, &host?),
            HostCommand::Run(args) => foreground::run(args, &config),
            HostCommand::Create { manager } => foreground::create(&manager),
            HostCommand::Start { services } => {
                let host = settings::fetch(&host?)?;
                control::start(&host, &host.select(&services)?)
            }
            HostCommand::Stop { services } => {
                let host = host?;
                let services = host.select(&services)?;
                fleet::stop::warn(&host, &services);
                control::stop(&host, &services)
            }
            HostCommand::Restart {
                services,
                all: true,
                force,
                json,
            } => fleet::restart::run(config, &services, force, json),
            HostCommand::Restart { services, .. } => {
                let host = settings::fetch(&host?)?;
                let services = host.select(&services)?;
                settings::check_all(&host, &services)?;
                fleet::stop::warn(&host, &services);
                control::stop(&host, &services)?;
                control::bring_up(&host, &services)
            }
            HostCommand::Status { json } => control::print_status(&host?, json),
            HostCommand::Check { service, without } => {
                settings::check(&host?.config.without(&without), service)
            }
            HostCommand::Fetch => discovery::refresh_once(host?),
            HostCommand::Supervise { service } => supervisor::run(&host?, service),
            HostCommand::Drain => growth::drain(&host?),
        };
        outcome.map(|()| ExitCode::SUCCESS)
    })
    .await?
}

/// Completes `work` on a thread of the blocking pool.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(work)
}
