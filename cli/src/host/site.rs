//! The configuration of a host. `ozone-site.xml` belongs to the operator, and includes two generated files.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::report;
use ozone_config::cluster::{self, HOST_FILE, Values};
use ozone_config::topology::{RACK_KEY, parse_rack};
use ozone_config::{Config, ConfigError, ConfigSources, DiskDir, HostPort, Source};
use ozone_disk::kept_path;
use ozone_security::settings::JOIN_FILE;

use super::account::{Account, Tier};
use super::members::node_id;
use super::service::Service;
use super::{credentials, files, growth, restore};

pub(super) const DIR_KEY: &str = "ozone.host.dir";
pub(super) const WEB_DIR_KEY: &str = "ozone.host.web.dir";
pub(super) const DISKS_KEY: &str = "hdds.datanode.dir";
pub(super) const AUDIT_KEY: &str = "ozone.audit.dir";
const ADDRESS_KEY: &str = "ozone.host.address";
const SERVICES_KEY: &str = "ozone.host.services";
const MEMBERS_KEY: &str = "ozone.host.members.file";

pub(super) const PACKAGE_CONF_DIR: &str = "/etc/ozone";
const PACKAGE_DIR: &str = "/var/lib/ozone";
const PACKAGE_WEB_DIR: &str = "/var/lib/ozone-web";
/// The site file of the packages, which may be replaced.
const PACKAGE_SITE: [(&str, &str); 3] = [
    ("ozone.metadata.dirs", PACKAGE_DIR),
    (DISKS_KEY, "/var/lib/ozone/hdds"),
    ("ozone.server.default.replication", "ONE"),
];
/// The generated values that are the same on all hosts.
pub(super) const SETUP_DEFAULTS: [(&str, &str); 5] = [
    ("ozone.security.enabled", "true"),
    ("ozone.web.tls.enabled", "true"),
    ("ozone.server.default.replication", "THREE"),
    ("ozone.scm.min.replication", "THREE"),
    ("ozone.audit.file.count", "10"),
];
const SITE_FILE: &str = "ozone-site.xml";
/// In a directory of its own, because the services replace it.
const MEMBERS_FILE: &str = "cluster/members.xml";

/// The options of `ozone init`, `ozone join` and `ozone host run`.
#[derive(Args)]
pub(super) struct HostArgs {
    /// The name or IP address under which the other hosts reach this one. Default: the source address of its route.
    #[arg(long, value_name = "HOST")]
    pub(super) address: Option<String>,
    /// Directory for metadata, keys and backups. Default: /var/lib/ozone.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Directory on a data disk, such as /srv/1 or '[SSD]/srv/2'. Repeat it for each disk. Default: hdds in --dir.
    #[arg(long = "disk", value_name = "DIR")]
    disks: Vec<DiskDir>,
    /// The rack of this host, such as /rack1, or /hall2/rack1 with its zone. Data is spread across zones and racks,
    /// and read from the nearest copy.
    #[arg(long, value_parser = parse_rack)]
    rack: Option<String>,
}

/// A host as its configuration describes it.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) config: Config,
    pub(super) conf_dir: PathBuf,
    pub(super) dir: PathBuf,
    pub(super) address: String,
    services: BTreeSet<Service>,
}

impl Host {
    /// Fails unless `ozone init` or `ozone join` has generated `config`.
    pub(super) fn of(config: Config) -> Result<Self> {
        let conf_dir = Path::new(config.get_str(MEMBERS_KEY)?).ancestors().nth(2);
        let conf_dir =
            conf_dir.context("this host is in no cluster: run `ozone init` or `ozone join`")?;
        let parse = |name: String| {
            Service::from_str(&name, false).map_err(|error| anyhow!("{SERVICES_KEY}: {error}"))
        };
        Ok(Self {
            conf_dir: conf_dir.to_owned(),
            dir: config.get_str(DIR_KEY)?.into(),
            address: config.get_str(ADDRESS_KEY)?.to_owned(),
            services: config
                .get_list(SERVICES_KEY)?
                .into_iter()
                .map(parse)
                .collect::<Result<_>>()?,
            config,
        })
    }

    /// Returns this host as its files describe it now.
    pub(super) fn reloaded(&self) -> Result<Self> {
        Self::of(load(&self.site_file())?)
    }

    pub(super) fn runs(&self, service: Service) -> bool {
        self.services.contains(&service)
            && (service != Service::Drain || !growth::is_drained(&self.dir))
    }

    /// Returns the services in the order of their start.
    pub(super) fn services(&self) -> Vec<Service> {
        self.services
            .iter()
            .copied()
            .filter(|it| self.runs(*it))
            .collect()
    }

    /// Returns the `named` services in the order of their start, or all if none is named.
    pub(super) fn select(&self, named: &[Service]) -> Result<Vec<Service>> {
        if let Some(other) = named.iter().find(|it| !self.runs(**it)) {
            bail!("this host runs no {other}: see `ozone host status`");
        }
        let mut services = self.services();
        services.retain(|it| named.is_empty() || named.contains(it));
        Ok(services)
    }

    pub(super) fn disks(&self) -> Result<Vec<PathBuf>> {
        Ok(match self.runs(Service::Datanode) {
            true => self.config.get_dirs(DISKS_KEY)?,
            false => Vec::new(),
        })
    }

    pub(super) fn site_file(&self) -> PathBuf {
        self.conf_dir.join(SITE_FILE)
    }

    pub(super) fn host_file(&self) -> PathBuf {
        self.conf_dir.join(HOST_FILE)
    }

    /// Returns a lock against the other commands that write [`Self::host_file`].
    pub(super) fn lock(&self) -> Result<File> {
        let lock = File::open(&self.dir).with_context(|| self.dir.display().to_string())?;
        lock.try_lock().context(
            "another `ozone init`, `ozone join`, `ozone disk` or `ozone host publish` runs on this host: wait for it",
        )?;
        Ok(lock)
    }

    pub(super) fn members_file(&self) -> Result<&Path> {
        Ok(Path::new(self.config.get_str(MEMBERS_KEY)?))
    }

    pub(super) fn runs_any(&self, tier: Tier) -> bool {
        self.services.iter().any(|it| it.tier() == tier)
    }

    pub(super) fn dir_of(&self, tier: Tier) -> &Path {
        tier.dir(&self.config).unwrap_or(&self.dir)
    }

    /// Whether the gateway and the console share the servers' user, and are [confined](super::confinement) instead.
    pub(super) fn has_web_dir_inside(&self) -> bool {
        self.dir_of(Tier::Web).parent() == Some(&self.dir)
    }

    pub(super) fn account(&self, tier: Tier) -> Result<Account> {
        Account::owner_of(self.dir_of(tier))
    }

    /// Returns the command `ozone` for the user of the servers.
    pub(super) fn ozone(&self) -> Result<Command> {
        self.ozone_as(Tier::Servers)
    }

    pub(super) fn ozone_as(&self, tier: Tier) -> Result<Command> {
        let mut command = self.account(tier)?.command(std::env::current_exe()?);
        command.env("OZONE_CONF_DIR", &self.conf_dir);
        Ok(command)
    }
}

/// Moves an audit directory below that of the servers to that of `tier`.
pub(crate) fn with_audit_dir(config: Config, tier: Tier) -> Result<Config> {
    let moved = || {
        let below = Path::new(config.get(AUDIT_KEY)?).strip_prefix(Tier::Servers.dir(&config)?);
        Some(tier.dir(&config)?.join(below.ok()?).display().to_string())
    };
    match moved() {
        Some(dir) => Ok(config.with([(AUDIT_KEY, dir)])?),
        None => Ok(config),
    }
}

pub(super) fn load(file: &Path) -> Result<Config> {
    let mut sources = ConfigSources::of_process(Some(file.to_owned()), Vec::new());
    // Services do not inherit the keys in the environment.
    sources
        .env
        .retain(|(name, _)| !name.starts_with("OZONE-SITE.XML_"));
    Ok(Config::load(&sources)?)
}

/// Loads the configuration, or only its generated part if the rest is invalid. That part suffices to find the services.
pub(crate) fn load_or_generated(sources: &ConfigSources) -> Result<Config, ConfigError> {
    Config::load(sources).or_else(|error| {
        let file = match &sources.conf {
            Some(site) => site.with_file_name(HOST_FILE),
            None => conf_dir().join(HOST_FILE),
        };
        let Ok(generated) = load(&file) else {
            return Err(error);
        };
        report!(
            "ozone: warning: {error}: this command uses only {}",
            file.display()
        );
        Ok(generated)
    })
}

fn conf_dir() -> PathBuf {
    let named = std::env::var_os("OZONE_CONF_DIR").filter(|dir| !dir.is_empty());
    PathBuf::from(named.unwrap_or_else(|| PACKAGE_CONF_DIR.into()))
}

/// Returns a directory of the command line as the value of a key.
pub(super) fn dir_setting(path: &Path) -> Result<String> {
    ensure!(
        path.as_os_str() != "DIR",
        "replace DIR with a directory on this host"
    );
    ensure!(
        !path.to_string_lossy().starts_with('['),
        "{}: only a new disk takes a storage type: name the directory alone",
        path.display()
    );
    let full: PathBuf = absolute(path)?.components().collect();
    let text = full.display().to_string();
    ensure!(
        !text.contains(','),
        "{text}: a directory's name must have no comma: name each disk separately"
    );
    Ok(text)
}

/// Like [`dir_setting`], for a disk.
pub(super) fn disk_setting(disk: &DiskDir) -> Result<DiskDir> {
    Ok(DiskDir {
        path: dir_setting(&disk.path)?.into(),
        ..*disk
    })
}

/// A configuration that is not written yet.
pub(super) struct Plan {
    pub(super) host: Host,
    /// The result of an earlier run.
    pub(super) earlier: Option<Host>,
    generated: Config,
    /// The values of `--set` that become the settings of a new cluster.
    pub(super) shared: Option<Values>,
    /// The other values of `--set`.
    sets: Config,
}

impl Plan {
    /// Plans a host that runs `services`, besides those of an earlier run. `given` has the values of `--set`.
    pub(super) fn new(
        args: &HostArgs,
        given: &Config,
        mut services: BTreeSet<Service>,
        founds_cluster: bool,
        default_address: impl FnOnce() -> Result<IpAddr>,
    ) -> Result<Self> {
        let conf_dir = absolute(conf_dir())?;
        let earlier = read_earlier(&conf_dir.join(SITE_FILE))?;
        services.extend(earlier.iter().flat_map(Host::services));
        ensure!(
            args.disks.is_empty() || services.contains(&Service::Datanode),
            "this token starts no datanode: omit --disk, or use `ozone host token datanode`"
        );
        let (mut sets, options) = (
            own_settings(given, &conf_dir.join(SITE_FILE))?,
            args.settings()?,
        );
        let is_new = match &earlier {
            Some(host) if founds_cluster => {
                host.runs(Service::Scm) && restore::own_cluster(host)?.is_none()
            }
            _ => founds_cluster,
        };
        let shared = is_new.then(|| take_shared(&mut sets)).transpose()?;
        let base = match &earlier {
            Some(earlier) => {
                check_unchanged(earlier, sets.iter().chain(&options))?;
                load(&conf_dir.join(HOST_FILE))?
            }
            None => {
                let address = match &args.address {
                    Some(address) => address.clone(),
                    None => default_address()?.to_string(),
                };
                let dir = absolute(args.dir.as_deref().unwrap_or(Path::new(PACKAGE_DIR)))?;
                let config = generate(&address, &dir, &conf_dir)?.with(options)?;
                growth::adopt(config, &dir, !args.disks.is_empty(), &mut services)?
                    .with(web_settings(&conf_dir)?)?
            }
        };
        let names: Vec<_> = services.iter().map(Service::to_string).collect();
        let names = [(SERVICES_KEY, names.join(","))];
        let generated = base.with(names.clone())?;
        let host = Host::of(match &earlier {
            Some(earlier) => earlier.config.with(names)?,
            None => generated.with(sets.clone())?,
        })?;
        Ok(Self {
            host,
            earlier,
            generated,
            shared,
            sets: Config::from_pairs(sets)?,
        })
    }

    /// Adds settings to the generated ones. A host that is already set up gets them at once.
    pub(super) fn add_generated(&mut self, settings: Vec<(&str, String)>) -> Result<()> {
        self.generated = self.generated.with(settings.clone())?;
        if let Some(earlier) = &mut self.earlier {
            let file = earlier.host_file();
            files::publish(&file, &load(&file)?.with(settings.clone())?.to_site_file())?;
            *earlier = earlier.reloaded()?;
        }
        self.host = Host::of(self.host.config.with(settings)?)?;
        Ok(())
    }

    /// Writes the configuration, and reads it back. The file of the members must exist.
    pub(super) fn write(&self) -> Result<Host> {
        let (host, site) = (&self.host, self.host.site_file());
        if let Some(dir) = host.members_file()?.parent() {
            // The servers read this configuration, so a gateway beside them must not write it.
            let is_gateway = host.runs_any(Tier::Web) && !host.runs_any(Tier::Servers);
            let account = host.account(if is_gateway { Tier::Web } else { Tier::Servers })?;
            account.take(dir)?;
            for name in [MEMBERS_FILE, credentials::ROOTS] {
                let file = host.conf_dir.join(name);
                if file.exists() {
                    account.take(&file)?;
                }
            }
        }
        files::publish(&host.host_file(), &self.generated.to_site_file())?;
        if self.earlier.is_none() {
            if site.exists() {
                std::fs::copy(&site, kept_path(&site, SystemClock::new().wall_ms()))?;
            }
            write_site(&site, &self.sets)?;
        }
        Host::of(load(&site)?)
    }
}

fn write_site(site: &Path, sets: &Config) -> Result<()> {
    // The services write the first file, so it must not redirect the paths that root uses.
    let head = format!(
        "<configuration xmlns:xi=\"http://www.w3.org/2001/XInclude\">\n  \
         <xi:include href=\"{MEMBERS_FILE}\"/>\n  <xi:include href=\"{HOST_FILE}\"/>\n  \
         <!-- Properties below override those generated files and `ozone config`. `ozone host restart` applies them. -->"
    );
    let text = sets.to_site_file().replacen("<configuration>", &head, 1);
    files::publish(site, &text)
}

/// Creates the directory of the configuration for `ozone host run`, whose volume is empty at first.
pub(crate) fn create_conf_dir() -> Result<()> {
    let dir = absolute(conf_dir())?;
    ensure!(
        dir != Path::new(PACKAGE_CONF_DIR),
        "this command would replace {PACKAGE_CONF_DIR}/{SITE_FILE}: name another directory in OZONE_CONF_DIR"
    );
    files::create_dir(&dir, 0o755).context(
        "the volume must belong to this user, and not to release 0.4.0 (docs/operations/containers.md)",
    )
}

/// Returns the values of `--set` in `given` above `defaults`, and makes them the only keys in the site file of a host.
pub(super) fn declare(given: &Config, defaults: &[(&str, &str)]) -> Result<Config> {
    let site = absolute(conf_dir())?.join(SITE_FILE);
    let sets = Config::from_pairs(defaults.iter().copied())?.with(own_settings(given, &site)?)?;
    if read_earlier(&site)?.is_some() {
        write_site(&site, &sets)?;
    }
    Ok(sets)
}

type Settings = Vec<(String, String)>;

impl HostArgs {
    /// Returns the keys of the options that were given.
    fn settings(&self) -> Result<Settings> {
        let text = |path: &PathBuf| dir_setting(path);
        let disks = self
            .disks
            .iter()
            .map(|it| Ok(disk_setting(it)?.to_string()));
        let disks = disks.collect::<Result<Vec<_>>>()?;
        let all = [
            (ADDRESS_KEY, self.address.clone()),
            (RACK_KEY, self.rack.clone()),
            (DIR_KEY, self.dir.as_ref().map(text).transpose()?),
            (DISKS_KEY, (!disks.is_empty()).then(|| disks.join(","))),
        ];
        Ok(all
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?)))
            .collect())
    }
}

/// Returns the keys that give the gateways and the console the user and the directory of the package, if it has them.
fn web_settings(conf_dir: &Path) -> Result<Vec<(&'static str, String)>> {
    if conf_dir != Path::new(PACKAGE_CONF_DIR) || Tier::Web.package_user()?.is_none() {
        return Ok(Vec::new());
    }
    Ok(vec![
        (WEB_DIR_KEY, PACKAGE_WEB_DIR.to_owned()),
        ("ozone.recon.db.dir", format!("{PACKAGE_WEB_DIR}/recon")),
    ])
}

/// Returns the values of `--set` and the environment.
fn own_settings(given: &Config, site: &Path) -> Result<Settings> {
    let fixed = [Service::Scm.rpc_keys(), Service::Om.rpc_keys()].concat();
    let mut settings = Vec::new();
    for (key, value) in given.iter() {
        match given.source(key) {
            Source::Default | Source::Setup | Source::Cluster => {}
            Source::File(file) => ensure!(
                absolute(file)? == site,
                "commands read {}, but this one writes {}: name the directory in OZONE_CONF_DIR, and omit --conf",
                file.display(),
                site.display()
            ),
            _ => {
                ensure!(
                    !fixed.contains(&key),
                    "{key} cannot be set: all hosts expect the default ports of OMs and SCMs"
                );
                settings.push((key.to_owned(), value.to_owned()));
            }
        }
    }
    Ok(settings)
}

/// Removes the values that a cluster can store from `sets`, and checks them.
fn take_shared(sets: &mut Settings) -> Result<Values> {
    let mut shared = Values::from_iter(sets.iter().cloned());
    shared.retain(|key, value| cluster::is_cluster_wide(key) && !cluster::has_credentials(value));
    sets.retain(|(key, _)| !shared.contains_key(key));
    Ok(cluster::changed(&Values::new(), &shared, &[])?)
}

/// Fails on a site file that an operator has written.
fn read_earlier(site: &Path) -> Result<Option<Host>> {
    if !site.exists() {
        return Ok(None);
    }
    let config = load(site)?;
    if config.is_set(MEMBERS_KEY) {
        return Host::of(config).map(Some);
    }
    ensure!(
        config
            .iter()
            .all(|pair| !config.is_set(pair.0) || PACKAGE_SITE.contains(&pair)),
        "{} was edited by hand, and may describe another cluster: move it away, and pass its keys with --set",
        site.display()
    );
    Ok(None)
}

fn check_unchanged<'a>(
    earlier: &Host,
    wanted: impl Iterator<Item = &'a (String, String)>,
) -> Result<()> {
    for (key, value) in wanted {
        let old = earlier.config.get(key).unwrap_or_default();
        ensure!(
            old == value,
            "this host is already set up with {key}={old}, not {value}: repeat the earlier options, and then use `ozone config set` or edit {}",
            earlier.site_file().display()
        );
    }
    Ok(())
}

fn generate(address: &str, dir: &Path, conf_dir: &Path) -> Result<Config> {
    ensure!(
        HostPort::parse_with(address, 0).is_ok_and(|parsed| parsed.host == address),
        "--address is {address:?}: expected a host name or an IP address, without a port"
    );
    let paths = [
        (DIR_KEY, dir.to_owned()),
        ("ozone.metadata.dirs", dir.to_owned()),
        (DISKS_KEY, dir.join("hdds")),
        ("ozone.backup.dir", dir.join("backups")),
        (AUDIT_KEY, dir.join("audit")),
        (JOIN_FILE, credentials::join_file(dir)),
        (MEMBERS_KEY, conf_dir.join(MEMBERS_FILE)),
    ];
    let listeners = Service::value_variants()
        .iter()
        .flat_map(|it| it.http_keys());
    let addresses = listeners.chain(&[
        ADDRESS_KEY,
        "hdds.datanode.client.address",
        "hdds.datanode.hostname",
    ]);
    let ids = [Service::Scm, Service::Om]
        .map(|kind| (format!("ozone.{kind}.node.id"), node_id(kind, address)));
    Ok(Config::from_pairs(SETUP_DEFAULTS)?
        .with(paths.map(|(key, path)| (key, path.display().to_string())))?
        .with(addresses.map(|key| (*key, address)))?
        .with(ids)?)
}
