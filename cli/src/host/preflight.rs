//! The checks of ports, disks and clocks that precede a setup.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::{TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use nix::sys::statvfs::statvfs;
use nix::unistd::{AccessFlags, access};
use ozone_common::report;
use ozone_common::units::{rounded_duration, rounded_size};
use ozone_config::HostPort;
use ozone_disk::data_dir::{existing, pool};

use super::account::{Account, Tier};
use super::service::{Service, port};
use super::site::{Host, Plan};
use super::{control, files, systemd};
use crate::error::describe;

const MIN_FREE_BYTES: u64 = 1 << 30;
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The entries of a directory that counts as empty.
const FRESH: [&str; 1] = ["lost+found"];

/// Checks this host, and reports all faults at once. Then creates its directories.
pub(super) fn run(plan: &Plan) -> Result<()> {
    let (host, disks) = (&plan.host, plan.host.disks()?);
    check_address(&host.address)?;
    let mut checks = vec![
        check_own_clock(),
        check_writable(&host.conf_dir),
        check_writable(&host.dir),
        systemd::check_units(host),
    ];
    for service in host.services() {
        if plan.earlier.is_none() || control::state(host, service)? == control::State::Stopped {
            let keys = service.rpc_keys().iter().chain(service.http_keys());
            checks.extend(keys.map(|key| check_port(host, key)));
        }
    }
    if plan.earlier.is_none() && !disks.is_empty() {
        checks.push(check_space(&host.dir));
        checks.extend(disks.iter().map(|disk| check_disk(disk)));
    }
    let faults: Vec<_> = checks
        .iter()
        .filter_map(|it| it.as_ref().err())
        .map(describe)
        .collect();
    ensure!(
        faults.is_empty(),
        "this host is not ready, and nothing was changed:\n  {}",
        faults.join("\n  ")
    );
    let mut devices = BTreeMap::new();
    for disk in &disks {
        if let Some(other) = devices.insert(pool(disk)?, disk) {
            ensure!(
                !disk.starts_with(other) && !other.starts_with(disk),
                "--disk names {} twice",
                other.display()
            );
            report!(
                "ozone: warning: {} and {} are on one filesystem: are the disks mounted?",
                other.display(),
                disk.display()
            );
        }
    }
    create_dir(&host.dir, Account::for_new_host(Tier::Servers)?)?;
    separate_web(host)?;
    let account = host.account(Tier::Servers)?;
    disks
        .iter()
        .try_for_each(|disk| create_dir(disk, account))?;
    disks
        .iter()
        .chain([&host.dir])
        .try_for_each(|dir| check_usable(dir, account))
}

/// Creates the directory of the gateways and the console, and closes that of the servers to them.
fn separate_web(host: &Host) -> Result<()> {
    let web = host.dir_of(Tier::Web);
    if host.has_web_dir_inside() {
        return create_dir(web, host.account(Tier::Servers)?);
    }
    if web != host.dir {
        create_dir(web, Account::for_new_host(Tier::Web)?)?;
        let mode = host.dir.metadata()?.mode() & 0o7770;
        fs::set_permissions(&host.dir, Permissions::from_mode(mode))?;
    }
    let is_shared = host.account(Tier::Web)?.uid == host.account(Tier::Servers)?.uid;
    if is_shared && host.runs_any(Tier::Web) && host.runs_any(Tier::Servers) {
        report!(
            "ozone: warning: the gateway and the console can read the servers' keys: only a setup by root from the \
             package gives them a user of their own"
        );
    }
    Ok(())
}

/// Gives a new or empty directory to `account`.
pub(super) fn create_dir(dir: &Path, account: Account) -> Result<()> {
    files::create_dir(dir, 0o750)?;
    match other_entry(dir, &FRESH) {
        None => account.take(&dir.canonicalize()?),
        Some(_) => Ok(()),
    }
}

fn other_entry(dir: &Path, expected: &[&str]) -> Option<String> {
    let entries = dir.read_dir().ok()?.flatten();
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.find(|name| !expected.contains(&name.as_str()))
}

fn check_address(address: &str) -> Result<()> {
    let bound = TcpListener::bind((address, 0)).and_then(|listener| listener.local_addr());
    let bound = bound
        .with_context(|| format!("{address} is not an address of this host: correct --address"))?;
    ensure!(
        !bound.ip().is_unspecified(),
        "other hosts cannot call {address}: correct --address"
    );
    if bound.ip().is_loopback() {
        report!(
            "ozone: warning: {address} is a loopback address here, which other hosts cannot reach"
        );
    }
    Ok(())
}

fn check_port(host: &Host, key: &str) -> Result<()> {
    let port = port(&host.config, key)?;
    let bound = TcpListener::bind((host.address.as_str(), port));
    bound.map(drop).with_context(|| {
        format!("port {port} ({key}) is not free: stop the process that listens there")
    })
}

pub(super) fn check_writable(dir: &Path) -> Result<()> {
    let found = existing(dir);
    ensure!(
        found.is_dir(),
        "{} is not a directory: name one on a mounted filesystem",
        found.display()
    );
    access(found, AccessFlags::W_OK).with_context(|| {
        format!(
            "cannot write to {}: run this as root, on a writable disk",
            dir.display()
        )
    })
}

fn check_space(dir: &Path) -> Result<()> {
    let disk = statvfs(existing(dir)).with_context(|| dir.display().to_string())?;
    let free = disk.blocks_available() * disk.fragment_size();
    ensure!(
        free >= MIN_FREE_BYTES,
        "{} has {} free, and needs {}",
        dir.display(),
        rounded_size(free),
        rounded_size(MIN_FREE_BYTES)
    );
    Ok(())
}

/// The datanode itself refuses the disk of another cluster.
fn check_disk(disk: &Path) -> Result<()> {
    check_writable(disk)?;
    if disk.join("hdds").is_dir() {
        return Ok(());
    }
    check_empty(disk)
}

/// Checks that a new disk has no data, and enough space.
pub(super) fn check_empty(disk: &Path) -> Result<()> {
    if let Some(name) = other_entry(disk, &FRESH) {
        anyhow::bail!(
            "{} holds other data, such as {name}: name an empty directory",
            disk.display()
        );
    }
    check_space(disk)
}

pub(super) fn check_usable(dir: &Path, account: Account) -> Result<()> {
    ensure!(
        account
            .command("test")
            .arg("-w")
            .arg(dir)
            .status()?
            .success(),
        "the services run as user {}, which cannot write to {}: change its owner, or the modes of its parents",
        account.uid,
        dir.display()
    );
    Ok(())
}

fn check_own_clock() -> Result<()> {
    let built = std::env::current_exe()?.metadata()?.modified()?;
    ensure!(
        SystemTime::now() + Duration::from_secs(24 * 3600) > built,
        "the clock shows a day before this program was built: set it with NTP"
    );
    let asked = Command::new("timedatectl")
        .args(["show", "--value", "--property=NTPSynchronized"])
        .output();
    if asked.is_ok_and(|output| output.stdout == b"no\n") {
        report!("ozone: warning: the clock is not synchronized: run `timedatectl set-ntp true`");
    }
    Ok(())
}

/// `during` has this host's times before and after the call that returned `cluster_ms`.
pub(super) fn check_clock(during: RangeInclusive<u64>, cluster_ms: u64) -> Result<()> {
    let ahead = during.start().saturating_sub(cluster_ms);
    let offset = Duration::from_millis(ahead.max(cluster_ms.saturating_sub(*during.end())));
    ensure!(
        offset <= MAX_CLOCK_OFFSET,
        "this host's clock is {} {} that of the cluster: set both with NTP, and repeat this command",
        rounded_duration(offset),
        if ahead > 0 { "ahead of" } else { "behind" }
    );
    Ok(())
}

pub(super) fn connect(address: &HostPort) -> Result<()> {
    let connected = address
        .resolve()
        .and_then(|to| TcpStream::connect_timeout(&to, CONNECT_TIMEOUT));
    connected
        .map(drop)
        .with_context(|| format!("cannot connect to {address}"))
}

/// Checks that each port of `service` that this host needs is open on one of its `members`.
pub(super) fn check_reachable(host: &Host, service: Service, members: &[String]) -> Result<()> {
    let keys = service.rpc_keys().iter();
    for key in keys.filter(|key| host.runs(service) || !key.ends_with("ratis.port")) {
        let port = port(&host.config, key)?;
        ensure!(
            members
                .iter()
                .any(|it| connect(&HostPort::new(it.as_str(), port)).is_ok()),
            "cannot connect to port {port} of {}: open it in the firewall, and repeat this command",
            members.join(", ")
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_call_does_not_count_as_a_clock_offset() {
        check_clock(100_000..=160_000, 130_000).unwrap();
        let refusal = |cluster_ms| {
            check_clock(100_000..=160_000, cluster_ms)
                .unwrap_err()
                .to_string()
        };
        assert!(refusal(90_000).contains("ahead of"));
        assert!(refusal(170_000).contains("behind"));
    }
}
