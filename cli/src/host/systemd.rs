//! The services of a host as the systemd units of the packages.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::account::{Account, Tier};
use super::control::{State, capture};
use super::files;
use super::service::Service;
use super::site::{Host, PACKAGE_CONF_DIR};

const UNITS: &str = "/etc/systemd/system";
const HEADER: &str = "# Written by `ozone init` or `ozone join`.";

/// Whether systemd runs, and its units read the configuration of `host`.
pub(super) fn manages(host: &Host) -> bool {
    host.conf_dir == Path::new(PACKAGE_CONF_DIR) && Path::new("/run/systemd/system").is_dir()
}

pub(super) fn unit(service: Service) -> String {
    format!("ozone-{service}.service")
}

fn systemctl(arguments: &[&str], service: Service) -> Result<String> {
    capture(Command::new("systemctl").args(arguments).arg(unit(service)))
}

pub(super) fn check_units(host: &Host) -> Result<()> {
    for service in host.services().into_iter().filter(|_| manages(host)) {
        systemctl(&["cat"], service).context("a systemd unit is missing: install the package")?;
    }
    Ok(())
}

/// Adapts the units to the user and the directories of `host`.
pub(super) fn configure(host: &Host) -> Result<()> {
    if !manages(host) {
        return Ok(());
    }
    let Account { uid, gid } = host.account(Tier::Servers)?;
    let mut text = format!(
        "{HEADER}\n[Unit]\nRequiresMountsFor={:?}\n\n[Service]\nUser={uid}\nGroup={gid}\n\
         # systemd would give it to the user of each unit.\nStateDirectory=\n\
         ReadWritePaths={PACKAGE_CONF_DIR}/cluster\n# A server that has lost its directory must not format it.\nExecStartPre=\n",
        host.dir.display().to_string().replace('%', "%%")
    );
    let dirs = [host.disks()?, vec![host.dir.clone()]].concat();
    for (setting, hidden) in [
        ("ProtectHome", ["/home", "/root"]),
        ("PrivateTmp", ["/tmp", "/var/tmp"]),
    ] {
        if dirs
            .iter()
            .any(|dir| hidden.iter().any(|top| dir.starts_with(top)))
        {
            text += &format!("{setting}=false\n");
        }
    }
    files::publish(&Path::new(UNITS).join("ozone-.service.d/host.conf"), &text)?;
    let Account { uid, gid } = host.account(Tier::Web)?;
    for name in ["s3g", "httpfs", "recon"] {
        // Drop-ins apply in the order of their names.
        files::publish(
            &Path::new(UNITS).join(format!("ozone-{name}.service.d/host_user.conf")),
            &format!("{HEADER}\n[Service]\nUser={uid}\nGroup={gid}\n"),
        )?;
    }
    capture(Command::new("systemctl").arg("daemon-reload")).map(drop)
}

pub(super) fn start(service: Service) -> Result<()> {
    systemctl(&["enable", "--now"], service).map(drop)
}

pub(super) fn stop(service: Service) -> Result<()> {
    systemctl(&["stop"], service).map(drop)
}

pub(super) fn state(service: Service) -> Result<State> {
    let state = systemctl(&["show", "--value", "--property=SubState"], service)?;
    Ok(match state.as_str() {
        "dead" | "failed" => State::Stopped,
        other if other.contains("auto-restart") => State::Failing,
        _ => State::Running,
    })
}

pub(super) fn log_tail(service: Service) -> Result<String> {
    let unit = unit(service);
    let tail =
        capture(Command::new("journalctl").args(["--lines=8", "--output=cat", "--unit", &unit]))?;
    Ok(format!("`journalctl -u {unit}` ends with:\n{tail}"))
}

/// Mounts an entry of fstab in its own unit, so that it outlasts the operator's session.
pub(super) fn mount(dir: &Path) -> Result<()> {
    capture(Command::new("systemctl").arg("daemon-reload"))?;
    capture(Command::new("systemctl").arg("start").arg(dir)).map(drop)
}
