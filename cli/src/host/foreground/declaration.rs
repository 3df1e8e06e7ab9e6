//! The options and the secrets of `ozone host run`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use clap::Args;
use ozone_config::public::Endpoint;
use ozone_config::topology::MACHINE_KEY;
use ozone_config::{Config, HostPort, Source, source_of_route};

use super::secret::{Kind, Secrets};
use super::{until, web_dir};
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
const DEFAULTS_ALONE: [(&str, &str); 2] = [
    ("ozone.server.default.replication", "ONE"),
    ("ozone.scm.min.replication", "ONE"),
];

/// Arguments of `ozone host run`.
#[derive(Args)]
#[command(
    after_help = "A manager needs an S3 access key in OZONE_ACCESS_KEY and OZONE_SECRET_KEY. With --managers, each host needs \
    the secret of its kind: OZONE_MANAGER_SECRET, OZONE_DATANODE_SECRET, OZONE_CLIENT_SECRET or OZONE_ADMINISTRATOR_SECRET. \
    A manager lets a host join only if it has the secret for that kind. Other hosts also need OZONE_MANAGER_PUBLIC_KEY. \
    Each start replaces ozone-site.xml in OZONE_CONF_DIR with the values of --set."
)]
pub(crate) struct RunArgs {
    /// The kind of this host.
    #[arg(long, value_enum, default_value = "manager")]
    kind: Kind,
    /// The --address of each manager, or the absolute path of a file that lists them. You can add to the file at any time.
    /// The first manager creates the cluster. Default: this host is the whole cluster.
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    managers: Vec<String>,
    /// For a manager: a file with the --address of each host of the kind datanode. It may change at any time.
    #[arg(long, value_name = "FILE", requires = "managers")]
    datanodes: Option<PathBuf>,
    /// Creates the cluster without waiting for `ozone host create`. If all volumes are lost, the hosts then start a new,
    /// empty cluster.
    #[arg(long, requires = "managers")]
    auto_create: bool,
    /// For a manager: the name under which users reach S3 and the console, as for `ozone host publish`.
    #[arg(long, value_name = "NAME[:PORT]")]
    public_name: Option<String>,
    #[command(flatten)]
    host: HostArgs,
}

/// This host and its cluster, as the operator has declared them.
pub(super) struct Declaration {
    args: RunArgs,
    /// Absent if this host is the whole cluster.
    secrets: Option<Secrets>,
    /// Whether the operator wants a new cluster. It does not outlast this process.
    may_create: AtomicBool,
}

impl Declaration {
    pub(super) fn new(args: RunArgs) -> Result<Self> {
        let is_alone = args.managers.is_empty();
        let declared = Self {
            secrets: (!is_alone).then(|| Secrets::of(args.kind)).transpose()?,
            may_create: AtomicBool::new(is_alone || args.auto_create),
            args,
        };
        declared.check()?;
        Ok(declared)
    }

    fn check(&self) -> Result<()> {
        let is_manager = self.kind() == Kind::Manager;
        if let Some(name) = self.public_name() {
            ensure!(is_manager, "only a manager takes --public-name");
            Endpoint::S3.name(&Config::from_pairs([(Endpoint::S3.name_key(), name)])?)?;
        }
        if self.args.managers.is_empty() {
            ensure!(is_manager, "name the managers with --managers");
            return Ok(());
        }
        if self.args.datanodes.is_some() {
            ensure!(is_manager, "only a manager takes --datanodes");
            self.secrets()?.get(Kind::Datanode)?;
        }
        ensure!(
            !self.kind().is_server() || self.args.host.address.is_some(),
            "with --managers, a server needs a name that outlasts its container: add --address"
        );
        let managers = self.managers()?;
        ensure!(
            !self.kind().is_server() || is_manager == managers.contains(&self.address()),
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

    pub(super) fn public_name(&self) -> Option<&str> {
        self.args.public_name.as_deref()
    }

    pub(super) fn secrets(&self) -> Result<&Secrets> {
        self.secrets
            .as_ref()
            .context("name the managers with --managers")
    }

    pub(super) fn may_create(&self) -> bool {
        self.may_create.load(Ordering::Relaxed)
    }

    pub(super) fn allow_creation(&self) {
        self.may_create.store(true, Ordering::Relaxed);
    }

    /// Whether this is the only host that may create the cluster.
    pub(super) fn is_first_manager(&self) -> Result<bool> {
        let managers = self.managers()?;
        Ok(self.kind() == Kind::Manager && managers.first().is_none_or(|it| *it == self.address()))
    }

    /// Reads a file each time. Kubernetes restarts the old manager only once the new ones are ready, so it must admit them
    /// before.
    fn managers(&self) -> Result<Vec<String>> {
        match self.args.managers.as_slice() {
            [file] if file.starts_with('/') => {
                let listed = read_hosts(Path::new(file), "--managers")?;
                ensure!(!listed.is_empty(), "{file} is empty: list the managers");
                Ok(listed)
            }
            named => Ok(named.to_vec()),
        }
    }

    pub(super) fn other_managers(&self) -> Result<Vec<String>> {
        let mut managers = self.managers()?;
        managers.retain(|it| self.kind() != Kind::Manager || *it != self.address());
        Ok(managers)
    }

    /// Reads the file each time, so that more datanodes need no restart of the managers.
    pub(super) fn datanodes(&self) -> Result<Vec<String>> {
        match &self.args.datanodes {
            Some(file) => read_hosts(file, "--datanodes"),
            None => Ok(Vec::new()),
        }
    }

    /// Refuses a server that the first manager would not ask before it creates a cluster.
    pub(super) fn check_listed(&self, kind: Kind, address: &str) -> Result<()> {
        let (listed, option) = match kind {
            Kind::Manager => (self.other_managers()?, "--managers"),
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
        let sets = site::declare(&without_inherited_machine(given)?, &defaults)?;
        let roles = self.kind().roles().iter();
        let services = roles.filter_map(Service::of_role).collect();
        let mut plan = Plan::new(&self.args.host, &sets, services, false, || {
            Ok(self.default_address())
        })?;
        setup::check_not_of_up(&plan)?;
        check_no_other_layout(&plan)?;
        web_dir::separate(&mut plan)?;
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
            let found = self.managers()?.iter().find_map(source);
            found.context("no name in --managers has an address yet")
        })
    }
}

/// Keeps a [`MACHINE_KEY`] from the environment out of the site file: the services inherit the variable. Release 0.5.0
/// cannot read a file with that key, so the pods would not start after a rollback.
fn without_inherited_machine(given: &Config) -> Result<Config> {
    if !matches!(given.source(MACHINE_KEY), Source::Environment) {
        return Ok(given.clone());
    }
    let others = given.iter().filter(|(key, _)| {
        let is_own = matches!(given.source(key), Source::Environment | Source::CommandLine);
        is_own && *key != MACHINE_KEY
    });
    Ok(Config::from_pairs(others)?)
}

/// Returns the names in the `file` of `option`, between commas or white space.
fn read_hosts(file: &Path, option: &str) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(file)
        .with_context(|| format!("cannot read {} ({option})", file.display()))?;
    let text = text.replace(',', " ");
    Ok(text.split_whitespace().map(str::to_owned).collect())
}

/// The Compose file of release 0.4.0 has the same volumes, with the servers' directories at their top. Those would count
/// as empty.
fn check_no_other_layout(plan: &Plan) -> Result<()> {
    let Some(volume) = plan.host.dir.parent().filter(|_| plan.earlier.is_none()) else {
        return Ok(());
    };
    ensure!(
        !(volume.join("metadata").is_dir() && volume.join("hdds").is_dir()),
        "{} holds a cluster that was configured by hand: use another volume, and see \"Volumes of release 0.4.0\" in \
         docs/operations/containers.md",
        volume.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use ozone_config::ConfigSources;

    use super::*;

    #[test]
    fn only_a_machine_from_the_environment_stays_out_of_the_site_file() {
        let sources = ConfigSources {
            env: vec![(format!("OZONE-SITE.XML_{MACHINE_KEY}"), "node1".to_owned())],
            sets: vec!["ozone.rack=/east/default".to_owned()],
            skips_package: true,
            ..ConfigSources::default()
        };
        let stored = without_inherited_machine(&Config::load(&sources).unwrap()).unwrap();
        assert!(!stored.is_set(MACHINE_KEY));
        assert_eq!(stored.get("ozone.rack"), Some("/east/default"));

        let given = Config::from_pairs([(MACHINE_KEY, "node1")]).unwrap();
        let stored = without_inherited_machine(&given).unwrap();
        assert_eq!(stored.get(MACHINE_KEY), Some("node1"));
    }
}
