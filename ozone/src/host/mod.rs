//! Hosts that configure themselves: `ozone init`, `ozone join` and `ozone host`.
//!
//! The commands work on files and processes, so they run on a thread that may block.

mod account;
mod control;
pub(crate) mod credentials;
pub(crate) mod discovery;
mod files;
mod fstab;
mod growth;
mod members;
mod preflight;
mod restore;
mod service;
mod setup;
mod site;
mod supervisor;
mod systemd;
mod token;

use anyhow::Result;
use clap::Subcommand;
use ozone_common::config::Config;

pub(crate) use self::account::{Tier, become_service_user};
use self::service::Service;
pub(crate) use self::setup::{InitArgs, JoinArgs, init, join};
use self::site::Host;
pub(crate) use self::site::with_audit_dir;
use crate::daemon::blocking;

/// The subcommands of `ozone host`.
#[derive(Subcommand)]
pub(crate) enum HostCommand {
    /// Prints the command with which another host joins. Run this on a manager.
    Token(token::TokenArgs),
    /// Starts services of this host, by default all.
    Start { services: Vec<Service> },
    /// Stops services of this host, by default all.
    Stop { services: Vec<Service> },
    /// Stops and starts services of this host, by default all, and waits until they are ready.
    Restart { services: Vec<Service> },
    /// Lists the services of this host. Fails unless all are ready.
    Status,
    /// Runs a service, and restarts it after a failure.
    #[command(hide = true)]
    Supervise { service: Service },
    /// Runs the further datanodes of `ozone up` until other hosts have their data.
    #[command(hide = true)]
    Drain,
}

/// `ozone host`.
pub(crate) async fn run(command: HostCommand, config: Config) -> Result<()> {
    blocking(move || {
        let host = Host::of(config)?;
        match command {
            HostCommand::Token(args) => token::run(&args, &host),
            HostCommand::Start { services } => control::start(&host, &host.select(&services)?),
            HostCommand::Stop { services } => control::stop(&host, &host.select(&services)?),
            HostCommand::Restart { services } => {
                let services = host.select(&services)?;
                control::stop(&host, &services)?;
                control::bring_up(&host, &services)
            }
            HostCommand::Status => control::print_status(&host),
            HostCommand::Supervise { service } => supervisor::run(&host, service),
            HostCommand::Drain => growth::drain(&host),
        }
    })
    .await?
}

/// Completes `work` on a thread of the blocking pool.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(work)
}
