//! The options and the secrets of `ozone host run`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use ozone_common::config::{Config, HostPort, source_of_route};
use ozone_common::http::TLS_KEY;

use super::secret::{Kind, Secret};
use super::{until, variable};
use crate::host::service::Service;
use crate::host::setup;
use crate::host::site::{self, HostArgs, Plan};

/// The address of a host that is the whole cluster. It stays the same in each new container.
const ALONE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Published and forwarded ports arrive at other addresses than that of the host.
const DEFAULTS: [(&str, &str); 2] = [
    ("ozone.s3g.http-address", "0.0.0.0:9878"),
    ("ozone.recon.http-address", "0.0.0.0:9888"),
];
/// No certificate of such a cluster could name the host that publishes its ports.
const DEFAULTS_ALONE: [(&str, &str); 3] = [
    (TLS_KEY, "false"),
    ("ozone.server.default.replication", "ONE"),
    ("ozone.scm.min.replication", "ONE"),
];

/// Arguments of `ozone host run`.
#[derive(Args)]
#[command(
    after_help = "A manager needs a key for S3 in OZONE_ACCESS_KEY and OZONE_SECRET_KEY. With --managers, each host needs \
    the secret of its kind: OZONE_MANAGER_SECRET, OZONE_DATANODE_SECRET, OZONE_CLIENT_SECRET or OZONE_ADMINISTRATOR_SECRET. \
    A manager admits the kinds whose secrets it has. Each start replaces ozone-site.xml in OZONE_CONF_DIR by the values of --set."
)]
pub(crate) struct RunArgs {
    /// The kind of this host.
    #[arg(long, value_enum, default_value = "manager")]
    kind: Kind,
    /// The --address of each manager. The first creates the cluster. Default: this host is the whole cluster.
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    managers: Vec<String>,
    /// For a manager: a file with the --address of each host of the kind datanode. It may change at any time.
    #[arg(long, value_name = "FILE", requires = "managers")]
    datanodes: Option<PathBuf>,
    #[command(flatten)]
    host: HostArgs,
}

/// This host and its cluster, as the operator has declared them.
pub(super) struct Declaration {
    args: RunArgs,
    secrets: Vec<Secret>,
}

impl Declaration {
    pub(super) fn new(args: RunArgs) -> Result<Self> {
        let mut secrets = Vec::new();
        for &kind in Kind::value_variants() {
            let text = variable(kind.variable());
            secrets.extend(text.map(|it| Secret::new(kind, &it)).transpose()?);
        }
        let declared = Self { args, secrets };
        declared.check()?;
        Ok(declared)
    }

    fn check(&self) -> Result<()> {
        let is_manager = self.kind() == Kind::Manager;
        if self.args.managers.is_empty() {
            ensure!(is_manager, "name the managers with --managers");
            return Ok(());
        }
        self.secret(self.kind())?;
        if self.args.datanodes.is_some() {
            ensure!(is_manager, "only a manager takes --datanodes");
            self.secret(Kind::Datanode)?;
        }
        ensure!(
            !self.kind().is_server() || self.args.host.address.is_some(),
            "with --managers, a server needs a name that outlasts its container: add --address"
        );
        ensure!(
            !self.kind().is_server() || is_manager == self.args.managers.contains(&self.address()),
            "--managers must have the --address of each manager, and no other: correct it for {}",
            self.address()
        );
        Ok(())
    }

    pub(super) fn kind(&self) -> Kind {
        self.args.kind
    }

    /// Returns the address of a server.
    pub(super) fn address(&self) -> String {
        let named = self.args.host.address.clone();
        named.unwrap_or_else(|| ALONE.to_string())
    }

    pub(super) fn secrets(&self) -> &[Secret] {
        &self.secrets
    }

    pub(super) fn secret(&self, kind: Kind) -> Result<&Secret> {
        let found = self.secrets.iter().find(|it| it.kind() == kind);
        found.with_context(|| {
            format!(
                "{} is not set: give the managers and each host of that kind one value from `openssl rand -hex 32`",
                kind.variable()
            )
        })
    }

    /// Whether this is the only host that may create the cluster.
    pub(super) fn is_first_manager(&self) -> bool {
        let first = self.args.managers.first();
        self.kind() == Kind::Manager && first.is_none_or(|it| *it == self.address())
    }

    pub(super) fn other_managers(&self) -> Vec<String> {
        let mut managers = self.args.managers.clone();
        managers.retain(|it| self.kind() != Kind::Manager || *it != self.address());
        managers
    }

    /// Reads the file each time, so that more datanodes need no restart of the managers.
    pub(super) fn datanodes(&self) -> Result<Vec<String>> {
        let Some(file) = &self.args.datanodes else {
            return Ok(Vec::new());
        };
        let text = std::fs::read_to_string(file)
            .with_context(|| format!("cannot read {} (--datanodes)", file.display()))?;
        Ok(text.split_whitespace().map(str::to_owned).collect())
    }

    /// Refuses a server that the first manager would not ask before it creates a cluster.
    pub(super) fn check_listed(&self, kind: Kind, address: &str) -> Result<()> {
        let (listed, option) = match kind {
            Kind::Manager => (self.other_managers(), "--managers"),
            Kind::Datanode => (self.datanodes()?, "--datanodes"),
            Kind::Client | Kind::Administrator => return Ok(()),
        };
        ensure!(
            listed.iter().any(|it| it == address),
            "its {option} lacks {address}: add that host"
        );
        Ok(())
    }

    /// Applies the values of `--set` in `given`, and plans the host.
    pub(super) fn plan(&self, given: &Config) -> Result<Plan> {
        let mut defaults = Vec::new();
        if self.kind() == Kind::Manager {
            defaults.extend(DEFAULTS);
        }
        if self.args.managers.is_empty() {
            defaults.extend(DEFAULTS_ALONE);
        }
        let sets = site::declare(given, &defaults)?;
        let roles = self.kind().roles().iter();
        let services = roles.filter_map(Service::of_role).collect();
        let plan = Plan::new(&self.args.host, &sets, services, false, || {
            Ok(self.default_address())
        })?;
        setup::check_not_of_up(&plan)?;
        Ok(plan)
    }

    fn default_address(&self) -> IpAddr {
        if self.args.managers.is_empty() {
            return ALONE;
        }
        let source = |manager: &String| {
            let to = HostPort::new(manager.as_str(), super::calls::PORT).resolve();
            to.and_then(source_of_route).ok()
        };
        until("the managers", || {
            let found = self.args.managers.iter().find_map(source);
            found.context("no name in --managers has an address yet")
        })
    }
}
