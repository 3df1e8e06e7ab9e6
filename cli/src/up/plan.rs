//! The decisions of `ozone up` before any server starts: the numbers of servers, their ports and their configuration.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use ozone_config::Config;
use ozone_disk::{RealDisk, replace_file};
use ozone_model::Redundancy;

use super::ports::{self, Counts, Ports};
use super::{UpArgs, start};

/// Default number of datanodes in a new cluster.
const DEFAULT_DATANODES: u16 = 3;

/// Exists once `ozone init` has taken over the directory.
const HANDED_OVER: &str = "grown";

/// The settings and reservations that are fixed before any server starts.
pub(super) struct Plan {
    pub(super) dir: PathBuf,
    /// Held as long as the cluster runs.
    _lock: Flock<File>,
    pub(super) counts: Counts,
    pub(super) ports: Ports,
    /// The reserved port range, with `--auto-ports`.
    _port_range: Option<ports::PortRange>,
    /// Ports of the last successful start. Empty for a new cluster.
    pub(super) recorded: Ports,
}

/// Locks and inspects the directory, and chooses the ports. Blocks.
pub(super) fn plan(args: &UpArgs) -> Result<Plan> {
    let lock = lock(&args.dir)?;
    if args.dir.join(HANDED_OVER).exists() {
        bail!(
            "{} is now a part of a cluster of several hosts: use `ozone host start`",
            args.dir.display()
        );
    }
    let dir = std::path::absolute(&args.dir).with_context(|| args.dir.display().to_string())?;
    let recorded = ports::recorded(&dir)?;
    let mut existing = ports::counts(&recorded);
    // A start that failed has recorded no ports, but its new members may have joined.
    for (kind, count) in [("om", &mut existing.oms), ("scm", &mut existing.scms)] {
        while *count > 0 && dir.join(start::member_dir(kind, *count)).exists() {
            *count += 1;
        }
    }
    let counts = Counts {
        oms: count(&dir, "oms", args.oms, existing.oms)?.unwrap_or(1),
        scms: count(&dir, "scms", args.scms, existing.scms)?.unwrap_or(1),
        datanodes: count(&dir, "datanodes", args.datanodes, existing.datanodes)?
            .unwrap_or(DEFAULT_DATANODES),
    };
    check_server_dirs(&dir, existing.datanodes)?;
    let (ports, range) = match args.auto_ports {
        true => ports::free(&recorded, counts).map(|(ports, range)| (ports, Some(range)))?,
        false => (ports::fixed(&recorded, counts), None),
    };
    Ok(Plan {
        _lock: lock,
        counts,
        ports,
        _port_range: range,
        recorded,
        dir,
    })
}

/// Returns the numbers of servers in `dir`, which are 0 unless `ozone up` has run there. Blocks.
pub(crate) fn counts(dir: &Path) -> Result<Counts> {
    Ok(ports::counts(&ports::recorded(dir)?))
}

/// If `dir` is from `ozone up`, checks that it is complete and stopped, and refuses all later starts. Blocks.
pub(crate) fn hand_over(dir: &Path) -> Result<()> {
    let (datanodes, marker) = (counts(dir)?.datanodes, dir.join(HANDED_OVER));
    if datanodes == 0 || marker.exists() {
        return Ok(());
    }
    let _lock = lock(dir)?;
    check_server_dirs(dir, datanodes)?;
    replace_file(&RealDisk, &marker, b"").with_context(|| marker.display().to_string())
}

/// Returns the number of servers of one kind to run, or `None` for the default. Rejects fewer than exist, because data
/// would become unreachable.
fn count(dir: &Path, option: &str, requested: Option<u16>, existing: u16) -> Result<Option<u16>> {
    match requested {
        None => Ok((existing > 0).then_some(existing)),
        Some(requested) if requested < existing => bail!(
            "{} has {existing} {option}, so --{option} {requested} could make data \
             unreachable: use --{option} {existing} or omit the option",
            dir.display()
        ),
        Some(_) => Ok(requested),
    }
}

/// Fails if a server directory of an existing cluster is missing or empty. Its disk may just be unmounted, so it must
/// not be formatted again. Blocks.
fn check_server_dirs(dir: &Path, datanodes: u16) -> Result<()> {
    let is_missing = |name: &String| match std::fs::read_dir(dir.join(name)) {
        // A fresh filesystem that has only `lost+found` counts as empty.
        Ok(entries) => {
            let names = entries.flatten().map(|entry| entry.file_name());
            names.filter(|name| name != "lost+found").count() == 0
        }
        // The server reports other errors when it starts.
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    let servers = ["scm", "om"].map(str::to_owned).into_iter();
    let missing = servers.filter(|_| datanodes > 0).find(is_missing);
    if let Some(name) = missing {
        bail!(
            "{} is missing or empty, but should hold the cluster's metadata: mount its disk or restore a backup",
            dir.join(name).display()
        );
    }
    let Some(name) = (0..datanodes).map(start::datanode_dir).find(is_missing) else {
        return Ok(());
    };
    let path = dir.join(name);
    let path = path.display();
    bail!(
        "{path} is missing or empty, but should hold a datanode's blocks: mount its disk or restore it; if it \
         is permanently lost, run `mkdir -p {path}/data` to start an empty datanode"
    )
}

/// Locks the directory against other `ozone up` processes. Blocks.
fn lock(dir: &Path) -> Result<Flock<File>> {
    let path = dir.join("up.lock");
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| path.display().to_string())?;
    let mut lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
        if errno != Errno::EWOULDBLOCK {
            return anyhow!("{}: cannot be locked: {}", path.display(), errno.desc());
        }
        let holder = std::fs::read_to_string(&path).unwrap_or_default();
        let dir = dir.display();
        anyhow!(
            "{dir} is in use by another `ozone up` (process {}): stop it or use another --dir",
            holder.trim()
        )
    })?;
    let written = lock
        .set_len(0)
        .and_then(|()| writeln!(lock, "{}", std::process::id()));
    match written {
        // The pid is only informational.
        Err(full) if full.kind() == ErrorKind::StorageFull => Ok(lock),
        Err(e) => bail!("{}: {e}", path.display()),
        Ok(()) => Ok(lock),
    }
}

pub(super) fn shared_config(args: &UpArgs, config: &Config, plan: &Plan) -> Result<Config> {
    if let Some(wanted) = args.replication
        && wanted.nodes() > usize::from(plan.counts.datanodes).max(1)
    {
        bail!(
            "--replication {} needs --datanodes {} or more",
            wanted.name(),
            wanted.nodes()
        );
    }
    let replication = args.replication.unwrap_or(match plan.counts.datanodes {
        ..3 => Redundancy::ONE,
        _ => Redundancy::THREE,
    });

    let mut pairs = ports::shared(&plan.ports);
    let set = [
        ("ozone.server.default.replication", replication.name()),
        (
            "hdds.scm.safemode.min.datanode",
            plan.counts.datanodes.to_string(),
        ),
        ("hdds.heartbeat.interval", "1s".to_owned()),
        ("ozone.scm.stale.node.interval", "5s".to_owned()),
        ("ozone.scm.dead.node.interval", "15s".to_owned()),
        ("ozone.block.deleting.service.interval", "10s".to_owned()),
    ];
    pairs.extend(set.map(|(key, value)| (key.to_owned(), value)));
    if args.no_recon {
        pairs.push(("ozone.om.change.feed.size".to_owned(), "0".to_owned()));
    }
    for ((kind, service), count) in ports::SERVICES
        .into_iter()
        .zip([plan.counts.oms, plan.counts.scms])
    {
        if count > 1 {
            let nodes: Vec<_> = (1..=count).map(|n| format!("{kind}{n}")).collect();
            pairs.push((format!("ozone.{kind}.service.ids"), service.to_owned()));
            pairs.push((format!("ozone.{kind}.nodes.{service}"), nodes.join(",")));
        }
    }
    // The user's settings take precedence.
    pairs.retain(|(key, _)| !config.is_set(key));
    Ok(config.with(pairs)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_server_directories_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let check = |datanodes| check_server_dirs(dir.path(), datanodes);
        check(0).unwrap();
        for name in ["scm", "om", "datanode-1", "datanode-2"] {
            let path = dir.path().join(name);
            let refused = check(2).unwrap_err().to_string();
            assert!(refused.contains(&path.display().to_string()), "{refused}");
            // Like the mount point of an unmounted disk.
            std::fs::create_dir(&path).unwrap();
            assert_eq!(check(2).unwrap_err().to_string(), refused);
            std::fs::create_dir(path.join("data")).unwrap();
        }
        check(2).unwrap();
    }

    #[test]
    fn reducing_the_datanode_count_is_rejected() {
        let count = |requested, existing| count(Path::new("/c"), "datanodes", requested, existing);
        assert_eq!(count(None, 0).unwrap(), None);
        assert_eq!(count(None, 1).unwrap(), Some(1));
        assert_eq!(count(Some(4), 3).unwrap(), Some(4));
        let refused = count(Some(1), 3).unwrap_err().to_string();
        for words in ["/c", "3 datanodes", "--datanodes 1", "--datanodes 3"] {
            assert!(refused.contains(words), "{refused}");
        }
    }
}
