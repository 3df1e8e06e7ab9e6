//! Keeps the gateway and the console from the servers' files where they share a user, as in a container without root.
//!
//! Landlock needs no privilege. It also closes the memory, the environment and the descriptors of all other processes. Its
//! rules can only allow, so each directory above a closed path gets one rule for each of its other entries.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, Result, anyhow};
use landlock::{
    ABI, Access, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr,
    path_beneath_rules,
};
use ozone_config::{Config, KEYS, Kind};
use ozone_disk::data_dir;
use ozone_security::https::{CERTIFICATE_FILE, PUBLIC_FILE};

use super::account::Tier;
use super::service::Service;
use super::site::{AUDIT_KEY, Host, with_audit_dir};

/// The version of Landlock whose permissions the rules cover.
const VERSION: ABI = ABI::V5;
/// The only keys with directories that the gateway and the console write.
const WEB_DIRS: [&str; 2] = ["ozone.recon.db.dir", AUDIT_KEY];
const WEB_FILES: [&str; 3] = [CERTIFICATE_FILE, "ozone.web.tls.key.file", PUBLIC_FILE];
/// The keys that may name a secret of the servers outside their directories.
const SECRET_FILES: [&str; 6] = [
    "hdds.scm.kerberos.keytab.file",
    "ozone.backup.key.file",
    "ozone.backup.remote",
    "ozone.backup.s3.credentials.file",
    "ozone.om.encryption.key.file",
    "ozone.om.kerberos.keytab.file",
];

/// Starts `command`, which runs `service`. `warn` learns if the kernel cannot confine a service that needs it.
pub(super) fn spawn(
    host: &Host,
    service: Service,
    command: &mut Command,
    warn: impl FnOnce(&str),
) -> Result<Child> {
    let has_own_dir = host.dir_of(service.tier()) != host.dir;
    if !has_own_dir || !host.has_web_dir_inside() {
        return Ok(command.spawn()?);
    }
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_secret) {
            command.env_remove(name);
        }
    }
    let Some(ruleset) = ruleset(service) else {
        warn(
            "warning: this service can read the servers' keys, because Landlock is unavailable: use Linux 5.19 or later \
             with that security module, and a seccomp profile that allows it",
        );
        return Ok(command.spawn()?);
    };
    // The rules apply to the calling thread and its children. The supervisor must be able to make new ones at a restart.
    std::thread::scope(|scope| {
        let spawning = scope.spawn(|| {
            // The service reads the present files too.
            restrict(ruleset, &host.reloaded()?).context("cannot confine the service")?;
            Ok(command.spawn()?)
        });
        let spawned = spawning.join();
        spawned.unwrap_or_else(|_| Err(anyhow!("cannot confine the service")))
    })
}

/// Whether an environment variable may have the secret of a kind of host, of the first S3 key, or of the store of backups.
fn is_secret(name: &str) -> bool {
    name.starts_with("AWS_") || (name.starts_with("OZONE_") && name.contains("_SECRET"))
}

/// Returns `None` if the kernel cannot confine `service`.
fn ruleset(service: Service) -> Option<Ruleset> {
    // The first version forbids all moves between directories, and the console's copy of the namespace needs them.
    let least = match service {
        Service::Recon => ABI::V2,
        _ => ABI::V1,
    };
    let required = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessFs::from_all(least));
    let ruleset = required.ok()?.set_compatibility(CompatLevel::BestEffort);
    ruleset.handle_access(AccessFs::from_all(VERSION)).ok()
}

fn restrict(ruleset: Ruleset, host: &Host) -> Result<()> {
    let config = with_audit_dir(host.config.clone(), Tier::Web)?;
    let mut writable = vec![host.dir_of(Tier::Web).to_owned()];
    for key in WEB_DIRS {
        for dir in config.get_dirs(key).unwrap_or_default() {
            // A rule needs its directory.
            std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
            writable.push(dir);
        }
    }
    let mut closed = vec![host.dir.clone()];
    closed.extend(files(&config, &SECRET_FILES));
    for spec in KEYS {
        if matches!(spec.kind, Kind::Dirs) && !WEB_DIRS.contains(&spec.name) {
            closed.extend(config.get_dirs(spec.name).unwrap_or_default());
        }
    }
    closed.extend(super::backup_key::file(host).ok().flatten());
    let mut closed: Vec<_> = closed
        .iter()
        .map(|it| resolve(it))
        .collect::<io::Result<_>>()?;

    let conf_dir = resolve(&host.conf_dir)?;
    let mut readable = all_but(&conf_dir, &closed);
    // One directory may hold both the configuration and the servers' files.
    readable.extend([host.site_file(), host.host_file()]);
    readable.extend(host.members_file()?.parent().map(Path::to_owned));
    readable.extend(files(&config, &WEB_FILES));
    // The servers obey the configuration, so it is not writable.
    closed.push(conf_dir);
    writable.extend(all_but(Path::new("/"), &closed));

    // The supervisor writes the log and the pid file of the service, and must not be led to a file of the servers.
    let write = AccessFs::from_all(VERSION) & !AccessFs::MakeSym;
    ruleset
        .create()?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(VERSION)))?
        .add_rules(path_beneath_rules(writable, write))?
        .restrict_self()?;
    Ok(())
}

/// Returns the values of `keys` that are absolute paths.
fn files(config: &Config, keys: &[&str]) -> Vec<PathBuf> {
    let values = keys.iter().filter_map(|key| config.get(key));
    Vec::from_iter(values.map(PathBuf::from).filter(|it| it.is_absolute()))
}

/// Follows the symbolic links in a path that need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let found = data_dir::existing(&path);
    let rest = path.strip_prefix(found).map_err(io::Error::other)?;
    Ok(found.canonicalize()?.join(rest))
}

/// Returns the fewest paths that cover all of `path` except `closed`.
fn all_but(path: &Path, closed: &[PathBuf]) -> Vec<PathBuf> {
    if !closed.iter().any(|it| it.starts_with(path)) {
        return vec![path.to_owned()];
    }
    if closed.iter().any(|it| it == path) {
        return Vec::new();
    }
    let entries = path.read_dir().into_iter().flatten().flatten();
    // The rule for a link would apply to its target, which may be closed.
    let real = entries.filter(|it| it.file_type().is_ok_and(|kind| !kind.is_symlink()));
    real.flat_map(|it| all_but(&it.path(), closed)).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_rule_covers_a_closed_path_or_a_link_to_it() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        for name in ["etc", "var/log", "var/host/keys"] {
            fs::create_dir_all(top.join(name)).unwrap();
        }
        symlink("var", top.join("link")).unwrap();
        let closed = ["link/host", "var/host/keys", "var/absent/disk"];
        let mut open = all_but(&top, &closed.map(|it| resolve(&top.join(it)).unwrap()));
        open.sort();
        assert_eq!(open, ["etc", "var/log"].map(|it| top.join(it)));
    }

    #[test]
    fn a_confined_thread_reaches_only_its_own_files_and_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let secrets = [
            "host/scm/keys/private.pem",
            "host/credentials/admin.pem",
            "disk/hdds/block",
            "secrets/backup.key",
        ];
        let (own, shared) = (
            ["host/web/credentials/gateway.pem", "host/recon/db"],
            ["conf/host.xml", "conf/cluster/members.xml"],
        );
        for name in [&secrets[..], &own, &shared].concat() {
            fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            fs::write(at(name), "text").unwrap();
        }
        let settings = [
            ("ozone.host.dir", "host"),
            ("ozone.host.web.dir", "host/web"),
            ("ozone.host.members.file", "conf/cluster/members.xml"),
            ("ozone.metadata.dirs", "host"),
            ("hdds.datanode.dir", "disk"),
            ("ozone.backup.key.file", "secrets/backup.key"),
        ];
        let config = Config::from_pairs(settings.map(|it| (it.0, at(it.1).display().to_string())));
        let host = Host::of(config.unwrap()).unwrap();
        let check = || {
            restrict(ruleset(Service::Recon).expect("Landlock"), &host).unwrap();
            let access = |name: &str| (fs::read(at(name)).is_ok(), fs::write(at(name), "").is_ok());
            assert_eq!(secrets.map(access), [(false, false); 4]);
            assert_eq!(shared.map(access), [(true, false); 2]);
            assert_eq!(own.map(access), [(true, true); 2]);
            assert!(fs::hard_link(at(secrets[0]), at("host/web/link")).is_err());
            assert!(symlink(at(secrets[0]), at("host/web/link")).is_err());
        };
        std::thread::scope(|scope| scope.spawn(check).join().unwrap());
    }

    #[test]
    fn the_listed_keys_exist() {
        for key in [&WEB_DIRS[..], &WEB_FILES, &SECRET_FILES].concat() {
            assert!(KEYS.iter().any(|it| it.name == key), "{key}");
        }
    }
}
