//! `ozone host token`: the command with which another host joins.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use ozone_common::units::parse_duration_with_unit;
use ozone_scm::ScmOptions;
use ozone_security::join::{JoinRole, JoinTerms, JoinToken};
use ozone_security::subtree::MountLimits;

use super::block_on;
use super::credentials::{self, Holder};
use super::service::Service;
use super::site::Host;
use crate::mount_limits::LimitArgs;
use crate::output;

const DEFAULT_VALIDITY: Duration = Duration::from_secs(24 * 3600);

/// A kind of host.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// A host that runs an SCM, an OM, a datanode, an S3 gateway and the console. It administers the cluster, and may
    /// mount it.
    Manager,
    /// A datanode.
    Datanode,
    /// An S3 gateway.
    Gateway,
    /// A host that mounts the cluster.
    Client,
}

impl Kind {
    pub(super) fn roles(self) -> &'static [JoinRole] {
        match self {
            Self::Manager => &JoinRole::ALL,
            Self::Datanode => &[JoinRole::Datanode],
            Self::Gateway => &[JoinRole::Gateway],
            Self::Client => &[JoinRole::Mount],
        }
    }
}

/// Arguments of `ozone host token`.
#[derive(Args)]
pub(crate) struct TokenArgs {
    /// The kind of the new host. Separate several kinds with commas.
    #[arg(required = true, value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Time until the token expires, such as 30m. Default: one day.
    #[arg(long, value_parser = parse_duration_with_unit)]
    valid: Option<Duration>,
    /// Number of hosts that may use the token.
    #[arg(long, default_value_t = 1)]
    uses: u32,
    #[command(flatten)]
    limits: LimitArgs,
    /// The --address of the new host. A server needs it if its connections come from another address.
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
}

pub(super) fn run(args: &TokenArgs, host: &Host) -> Result<()> {
    let config = credentials::select(host.config.clone(), &[Holder::Administrator])?;
    let terms = JoinTerms {
        roles: args
            .kinds
            .iter()
            .flat_map(|kind| kind.roles())
            .copied()
            .collect(),
        address: args.address.clone(),
        limits: block_on(args.limits.resolve(&config))?,
        valid: args.valid.unwrap_or(DEFAULT_VALIDITY),
        uses: args.uses,
    };
    output::line(command(host, &create(host, &terms)?))
}

/// Returns a token for one host.
pub(super) fn single(host: &Host, roles: &[JoinRole], address: Option<&str>) -> Result<JoinToken> {
    let roles = roles.iter().copied().collect();
    create(
        host,
        &JoinTerms {
            roles,
            limits: MountLimits::default(),
            address: address.map(str::to_owned),
            valid: DEFAULT_VALIDITY,
            uses: 1,
        },
    )
}

fn create(host: &Host, terms: &JoinTerms) -> Result<JoinToken> {
    ensure!(
        host.runs(Service::Scm),
        "this host runs no SCM: create the token on a manager"
    );
    let options = ScmOptions::new(host.config.clone());
    Ok(block_on(ozone_scm::create_join_token(&options, terms))?)
}

/// Returns the command for the new host. All its users could read an argument in the process list, but `echo` is built into the shell.
pub(super) fn command(host: &Host, token: &JoinToken) -> String {
    format!("echo {token} | ozone join {} -", host.address)
}
