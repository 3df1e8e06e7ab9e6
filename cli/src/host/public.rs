//! `ozone host publish`, and the same options of `ozone init` and `ozone join` (docs/operations/security.md).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ozone_config::HostPort;
use ozone_config::cluster::Values;
use ozone_config::public::TLS_KEY;
use ozone_config::public::has_web_tls;
use ozone_config::public::{Endpoint, includes};
use ozone_security::credentials::Credentials;
use ozone_security::hosts::certified_hosts;
use ozone_security::https::{PUBLIC_FILE, public_bundle};

use super::account::Tier;
use super::credentials::{self, Holder};
use super::service::{Service, port};
use super::site::{Host, Plan, load};
use super::{control, files, fleet, preflight, settings};
use crate::output;

/// The copy of the site's certificate and key, in the directory of the web services.
// In no subdirectory: the web user could replace that by a link, which root would follow.
pub(super) const BUNDLE: &str = "public.pem";
/// Exists in the configuration directory from a change until its restart, so that a repetition finishes an interrupted command.
const PENDING: &str = "publish.pending";
const SERVICES: [(Service, Endpoint, Holder); 2] = [
    (Service::S3g, Endpoint::S3, Holder::Gateway),
    (Service::Recon, Endpoint::Console, Holder::Recon),
];

#[derive(Args, Default, PartialEq)]
pub(crate) struct PublicArgs {
    /// The name under which users reach S3, for the whole cluster. Default port: 9878.
    #[arg(long, value_name = "NAME[:PORT]")]
    public_name: Option<String>,
    /// The name under which users reach the console. Default: the public name of S3, with port 9888.
    #[arg(long, value_name = "NAME[:PORT]")]
    console_name: Option<String>,
    /// An address of this host on which S3 also listens, or 0.0.0.0. Default port: that of the public name.
    #[arg(long, value_name = "IP[:PORT]")]
    public_address: Option<String>,
    /// An address of this host on which the console also listens. Default: the public IP address of S3.
    #[arg(long, value_name = "IP[:PORT]")]
    console_address: Option<String>,
    /// A PEM file with your certificate for the public names, followed by its issuers. This host keeps a copy.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// The private key of the certificate, if it is in another file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
}

/// `ozone host publish`. Blocks.
pub(super) fn run(args: &PublicArgs, resets: bool, host: &Host) -> Result<()> {
    if *args == PublicArgs::default() && !resets {
        return output::line(describe(host)?.join("\n"));
    }
    preflight::check_writable(&host.conf_dir)?;
    let _lock = host.lock()?;
    let host = args.apply(&settings::fetch(host)?, resets)?;
    // Also for unchanged names: an interrupted command may have stored them.
    if !args.names().is_empty() && host.runs(Service::Scm) {
        let config = credentials::select(host.config.clone(), &[Holder::Administrator])?;
        fleet::restart::run(config, &SERVICES.map(|it| it.0), false, false).context(
            "the names are stored, but other hosts still need `ozone host restart --all s3g recon`",
        )?;
    }
    output::line(describe(&host)?.join("\n"))
}

/// Makes `name` that of S3 and the console, unless the services of `host` have started with it.
pub(super) fn ensure_name(host: &Host, name: &str) -> Result<()> {
    let args = PublicArgs {
        public_name: Some(name.to_owned()),
        ..PublicArgs::default()
    };
    if args.renames(host) {
        let _lock = host.lock()?;
        args.apply(host, false)?;
    }
    Ok(())
}

fn given(keys: [&str; 2], values: [&Option<String>; 2]) -> Values {
    let pairs = keys.into_iter().zip(values);
    pairs
        .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)))
        .collect()
}

/// Returns the keys that `--reset` removes.
fn removed_keys(resets: bool) -> Vec<String> {
    let keys = Endpoint::ALL
        .map(Endpoint::address_key)
        .into_iter()
        .chain([PUBLIC_FILE]);
    keys.filter(|_| resets).map(str::to_owned).collect()
}

impl PublicArgs {
    fn names(&self) -> Values {
        given(
            Endpoint::ALL.map(Endpoint::name_key),
            [&self.public_name, &self.console_name],
        )
    }

    fn addresses(&self) -> Values {
        given(
            Endpoint::ALL.map(Endpoint::address_key),
            [&self.public_address, &self.console_address],
        )
    }

    fn renames(&self, host: &Host) -> bool {
        self.names()
            .iter()
            .any(|(key, name)| host.config.get(key) != Some(name.as_str()))
    }

    /// A host that joins does not know the cluster's names yet, so [`Self::apply`] checks again.
    pub(super) fn check_before_setup(&self, plan: &Plan) -> Result<()> {
        self.check(&plan.host, false).map(drop)
    }

    /// Returns `host` as it would be, and the new content of [`BUNDLE`].
    fn check(&self, host: &Host, resets: bool) -> Result<(Host, Option<String>)> {
        if *self == Self::default() {
            return Ok((host.clone(), None));
        }
        ensure!(
            host.runs_any(Tier::Web),
            "this host runs neither S3 nor the console: publish them on a manager or a gateway"
        );
        let kept = host.config.without(&removed_keys(resets));
        let wanted = Host::of(kept.with(self.names())?.with(self.addresses())?)?;
        check_conflicts(&wanted)?;
        check_free(host, &wanted)?;
        let installed = kept
            .get(PUBLIC_FILE)
            .filter(|it| !it.is_empty() && !self.names().is_empty());
        let Some(chain) = self.certificate.clone().or(installed.map(PathBuf::from)) else {
            return Ok((wanted, None));
        };
        let key = self.key.as_ref().unwrap_or(&chain);
        let bundle = public_bundle(&chain, key, &served_names(&wanted)?)
            .context("name a suitable certificate with --certificate and --key")?;
        // The web user could replace the installed file by a link, and so get a copy of a key that only root reads.
        Ok((wanted, self.certificate.is_some().then_some(bundle)))
    }

    /// Stores the options, restarts the services that need it, and returns the changed host. The caller has its lock.
    pub(super) fn apply(&self, host: &Host, resets: bool) -> Result<Host> {
        let (wanted, bundle) = self.check(host, resets)?;
        if bundle.is_some() {
            ensure!(
                !served_names(&wanted)?.is_empty(),
                "the certificate needs a public name: add --public-name on a manager"
            );
            ensure!(
                has_web_tls(&host.config)?,
                "the certificate needs HTTPS: set {TLS_KEY}"
            );
        }
        if self.renames(host) {
            ensure!(
                host.runs(Service::Scm),
                "the public names belong to the cluster: change them on a manager"
            );
            settings::store(host, self.names())?;
        }
        let (mut own, file) = (self.addresses(), host.dir_of(Tier::Web).join(BUNDLE));
        if let Some(text) = &bundle {
            files::replace(&file, text, Some(host.account(Tier::Web)?))?;
            if resets || !host.config.is_set(PUBLIC_FILE) {
                own.insert(PUBLIC_FILE.to_owned(), file.display().to_string());
            }
        }
        let pending = host.conf_dir.join(PENDING);
        let is_changed = resets || !own.is_empty() || !self.names().is_empty() || pending.exists();
        if is_changed {
            files::publish(&pending, "")?;
            let generated = load(&host.host_file())?
                .without(&removed_keys(resets))
                .with(own)?;
            files::publish(&host.host_file(), &generated.to_site_file())?;
        }
        if resets && bundle.is_none() && file.exists() {
            std::fs::remove_file(file)?;
        }
        let (host, mut stale) = (host.reloaded()?, Vec::new());
        for (service, endpoint, holder) in SERVICES {
            if host.runs(service) && (certify(&host, endpoint, holder)? || is_changed) {
                stale.push(service);
            }
        }
        settings::check_all(&host, &stale)?;
        control::stop(&host, &stale)?;
        control::bring_up(&host, &stale)?;
        if is_changed {
            std::fs::remove_file(pending)?;
        }
        Ok(host)
    }
}

/// Refuses the cluster's new settings `after` if they add a name that the site's certificate on `host` lacks.
pub(super) fn check_new_names(host: &Host, after: &Values) -> Result<()> {
    let Some(file) = host.config.get(PUBLIC_FILE).filter(|it| !it.is_empty()) else {
        return Ok(());
    };
    let keys = Endpoint::ALL.map(|it| it.name_key().to_owned());
    let names = after.iter().filter(|(key, _)| keys.contains(*key));
    let wanted = Host::of(host.config.without(&keys).with(names)?)?;
    let added = &served_names(&wanted)? - &served_names(host)?;
    if !added.is_empty() {
        public_bundle(file.as_ref(), file.as_ref(), &added).context(
            "nothing was changed: set the name together with its certificate by `ozone host publish`, or add --force",
        )?;
    }
    Ok(())
}

/// Returns the public names of the services of `host`.
fn served_names(host: &Host) -> Result<BTreeSet<String>> {
    let own = SERVICES.into_iter().filter(|it| host.runs(it.0));
    let names = own.filter_map(|it| it.1.name(&host.config).transpose());
    names.map(|name| Ok(name?.host)).collect()
}

/// Renews the file of `holder` if it lacks its public name, and returns whether it did. Its service would take some seconds.
fn certify(host: &Host, endpoint: Endpoint, holder: Holder) -> Result<bool> {
    let file = holder.file(host.dir_of(Tier::Web));
    let held = certified_hosts(Credentials::load_bundle(&file)?.certificate())?;
    let wanted = endpoint.name(&host.config)?;
    if wanted.is_none_or(|it| held.contains(&it.host)) {
        return Ok(false);
    }
    control::capture(
        host.ozone_as(Tier::Web)?
            .args(["admin", "cert", "renew"])
            .arg(file),
    )?;
    Ok(true)
}

/// Returns the public addresses of the services of `host`, with their keys.
fn public_listeners(host: &Host) -> Result<Vec<(Service, &'static str, SocketAddr)>> {
    let mut all = Vec::new();
    for (service, endpoint, _) in SERVICES {
        let address = endpoint
            .address(&host.config)?
            .filter(|_| host.runs(service));
        all.extend(address.map(|it| (service, endpoint.address_key(), it)));
    }
    Ok(all)
}

/// Returns all addresses on which the services of `host` listen, with their keys.
fn listeners(host: &Host) -> Result<Vec<(Service, &'static str, SocketAddr)>> {
    let mut all = public_listeners(host)?;
    for service in host.services() {
        for key in service.rpc_keys() {
            let address = HostPort::new(host.address.as_str(), port(&host.config, key)?);
            all.push((service, key, address.resolve()?));
        }
        for key in service.http_keys() {
            all.push((service, key, host.config.get_address(key)?.resolve()?));
        }
    }
    Ok(all)
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    includes(one, other) || includes(other, one)
}

/// Refuses a public address that another listener of `host` has.
pub(super) fn check_conflicts(host: &Host) -> Result<()> {
    for (service, key, address) in public_listeners(host)? {
        for (_, other_key, other) in listeners(host)? {
            let is_own = other_key == key || service.http_keys().last() == Some(&other_key);
            ensure!(
                is_own || !overlap(address, other),
                "{key} and {other_key} both need {address}: give --public-address or --console-address another IP address or port"
            );
        }
    }
    Ok(())
}

/// Tries the public addresses of `wanted`. The restart frees those that `host` has now.
fn check_free(host: &Host, wanted: &Host) -> Result<()> {
    for (_, _, address) in public_listeners(wanted)? {
        let own = Vec::from_iter(listeners(host)?.into_iter().map(|it| it.2));
        if let Err(error) = TcpListener::bind(address)
            && !(error.kind() == ErrorKind::AddrInUse && is_held_only_by(&own, address))
        {
            bail!(
                "cannot listen on {address}: {error}: name a free port on an address of this host, and run this as root for one below 1024"
            );
        }
    }
    Ok(())
}

/// Whether `address` is free once the listeners `own` have closed. Another program may have its port on another IP address.
fn is_held_only_by(own: &[SocketAddr], address: SocketAddr) -> bool {
    let is_own = |other| own.iter().any(|it| overlap(*it, other));
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(std::fs::read_to_string);
    let lines = tables.iter().flatten().flat_map(|it| it.lines());
    let mut listening = lines.filter_map(parse_listener);
    is_own(address) && listening.all(|it| is_own(it) || !overlap(it, address))
}

/// Returns the address in a line of `/proc/net/tcp` or `tcp6`, if that socket listens.
fn parse_listener(line: &str) -> Option<SocketAddr> {
    const LISTEN: &str = "0A";
    let mut fields = line.split_whitespace();
    let (hex, port) = fields.nth(1)?.split_once(':')?;
    fields.nth(1).filter(|state| *state == LISTEN)?;
    let mut bytes = Vec::new();
    for start in (0..hex.len()).step_by(8) {
        let word = u32::from_str_radix(hex.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(octets) => IpAddr::from(octets),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// Returns a line for each endpoint of `host`.
pub(super) fn describe(host: &Host) -> Result<Vec<String>> {
    let (config, mut lines) = (&host.config, Vec::new());
    let scheme = if has_web_tls(config)? {
        "https"
    } else {
        "http"
    };
    for ((service, endpoint, _), name) in SERVICES.into_iter().zip(["S3", "console"]) {
        let key = service.http_keys().last().filter(|_| host.runs(service));
        let mut parts = Vec::from_iter(endpoint.url(config)?);
        if let Some(key) = key {
            parts.push(format!("{scheme}://{}", config.get_address(key)?));
            parts.extend(
                endpoint
                    .address(config)?
                    .map(|it| format!("also listens on {it}")),
            );
        }
        if !parts.is_empty() {
            lines.push(format!("  {name:<8} {}", parts.join(", ")));
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_own_listener_does_not_hide_that_of_another_program() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = listener.local_addr().unwrap();
        let [own, any] = [[192, 0, 2, 1], [0_u8; 4]].map(|ip| SocketAddr::from((ip, taken.port())));
        assert!(!is_held_only_by(&[own], any));
        assert!(is_held_only_by(&[own], own));
        assert!(is_held_only_by(&[taken], taken));
    }
}
