//! The mount of a host, as an entry of `/etc/fstab`.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, absolute};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::unistd::Uid;

use super::control::capture;
use super::members::OM_SERVICE;
use super::site::Host;
use super::{credentials, files, systemd};

const FSTAB: &str = "/etc/fstab";
const MOUNTS: &str = "/proc/self/mounts";
/// At a shutdown, systemd unmounts before it stops the servers of this host.
const OPTIONS: &str =
    "_netdev,nofail,x-systemd.after=ozone-om.service,x-systemd.after=ozone-datanode.service";

fn escape(field: impl AsRef<Path>) -> String {
    let one = |c: char| match c {
        ' ' | '\t' | '\n' | '\\' => format!("\\{:03o}", u32::from(c)),
        _ => c.to_string(),
    };
    field.as_ref().to_string_lossy().chars().map(one).collect()
}

/// Returns whether `table`, in the format of fstab, has an Ozone mount at `dir`. Fails on another filesystem there.
fn has_entry(table: &str, dir: &Path) -> Result<bool> {
    let (text, wanted) = (fs::read_to_string(table).unwrap_or_default(), escape(dir));
    let entries = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let mut entries = entries
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|fields| fields.get(2) != Some(&"autofs"));
    let Some(entry) = entries.rfind(|fields| fields.get(1) == Some(&wanted.as_str())) else {
        return Ok(false);
    };
    ensure!(
        entry.get(2).is_some_and(|kind| kind.ends_with("ozone")),
        "{table} has another filesystem at {wanted}: correct --mount"
    );
    Ok(true)
}

pub(super) fn check(dir: &Path) -> Result<()> {
    ensure!(
        Uid::effective().is_root(),
        "--mount changes {FSTAB}: run this as root"
    );
    for (file, remedy) in [
        ("/dev/fuse", "run `modprobe fuse`"),
        ("/sbin/mount.ozone", "install the package"),
    ] {
        ensure!(Path::new(file).exists(), "--mount needs {file}: {remedy}");
    }
    has_entry(FSTAB, &absolute(dir)?).map(drop)
}

/// Mounts `dir` now and at every boot.
pub(super) fn mount(host: &Host, dir: &Path) -> Result<()> {
    let dir = absolute(dir)?;
    // A revoked mount fails each access until it has loaded its new certificate.
    if has_entry(MOUNTS, &dir)? && has_entry(FSTAB, &dir)? {
        return Ok(());
    }
    files::create_dir(&dir, 0o755)?;
    let dir = dir.canonicalize()?;
    let is_mounted = has_entry(MOUNTS, &dir)?;
    if !has_entry(FSTAB, &dir)? {
        // After a power cut, the cluster may start later than a mount waits. Without autofs, as in a container, systemd
        // would never mount an entry with this option.
        let on_demand = match Path::new("/dev/autofs").exists() {
            true => ",x-systemd.automount",
            false => "",
        };
        let line = format!(
            "\n{OM_SERVICE}:{} {} ozone {OPTIONS}{on_demand},conf={} 0 0\n",
            escape(credentials::subtree(host)?),
            escape(&dir),
            escape(host.site_file())
        );
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(FSTAB)
            .context(FSTAB)?;
        file.write_all(line.as_bytes())
            .and_then(|()| file.sync_all())
            .context(FSTAB)?;
    }
    match (is_mounted, systemd::manages(host)) {
        (true, _) => Ok(()),
        (false, true) => systemd::mount(&dir),
        (false, false) => capture(Command::new("mount").arg(&dir)).map(drop),
    }
}
