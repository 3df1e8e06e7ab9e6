//! Reports the death of a mount to the OM, so that no client waits for its eviction.
//!
//! The report names the client id, which owns all sessions that the mount has ever opened. A reaper sends it. If
//! that fails, the next mount on the host finds the id in a record: a file that its owner keeps locked while it lives.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::unistd::Uid;
use ozone_client::{Client, ClientConfig};
use ozone_config::Config;
use ozone_fs::reaper;
use serde_json::json;
use uuid::Uuid;

use crate::daemon::blocking;

/// Deadline: how long a reaper tries to reach an OM.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Above this number of records, a mount removes the unlocked ones that it cannot report.
const MAX_RECORDS: usize = 256;
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A private directory with one record for each mount. The name of a record is the client id.
#[derive(Clone)]
pub(crate) struct Records {
    dir: PathBuf,
    /// The id of the cluster, unless its OM is part of the recorded process.
    remote_cluster: Option<String>,
}

impl Records {
    /// Returns the records of this user's mounts of the cluster of `client`, if the user has a runtime directory.
    pub(crate) fn of_host(client: &Client) -> Option<Self> {
        let runtime = match Uid::effective().is_root() {
            true => PathBuf::from("/run"),
            false => PathBuf::from(std::env::var_os("XDG_RUNTIME_DIR")?),
        };
        let records = Self {
            dir: runtime.join("ozone-mounts"),
            remote_cluster: Some(client.cluster_id()?.to_owned()),
        };
        runtime.is_absolute().then_some(records)
    }

    /// Returns the records of `ozone up`. They stay valid after a power cut, and in a copy of `dir`, which has its own OM.
    pub(crate) fn of_embedded_cluster(dir: &Path) -> Self {
        Self {
            dir: dir.join("mounts"),
            remote_cluster: None,
        }
    }

    /// Records that this process owns `client`, and returns the locked file. A failure can only delay other clients.
    pub(crate) async fn add(&self, client: &Client) -> Option<(PathBuf, &'static File)> {
        let (records, id) = (self.clone(), Uuid::from_bytes(client.id()));
        match blocking(move || records.create(id)).await.ok()? {
            // The lock must last as long as the process.
            Ok((path, locked)) => Some((path, &*Box::leak(Box::new(locked)))),
            Err(error) => {
                tracing::info!(%error, dir = %self.dir.display(), "cannot record the mount: a later one cannot report its death");
                None
            }
        }
    }

    /// Reports the mounts whose processes have ended, and removes their records.
    pub(crate) async fn report_deaths(&self, client: &Client) {
        let records = self.clone();
        let dead = blocking(move || records.find_dead()).await;
        for id in dead.unwrap_or_default() {
            let record = self.dir.join(id.to_string());
            if let Err(error) = report(client, id, Some(record)).await {
                tracing::warn!(%error, "cannot report the death of an earlier mount: others may wait for its eviction");
            }
        }
    }

    /// Returns the content of a valid record. A copy of the file, as in a cloned VM or container, is unlocked although
    /// its owner may live. It has another boot id, device or inode.
    fn stamp(&self, file: &File) -> io::Result<String> {
        let Some(cluster) = &self.remote_cluster else {
            return Ok(String::new());
        };
        let (stat, boot) = (file.metadata()?, fs::read_to_string(BOOT_ID)?);
        Ok(format!("{cluster} {} {} {boot}", stat.dev(), stat.ino()))
    }

    /// Returns the path of a new record, and the file that holds its lock. Blocks.
    fn create(&self, id: Uuid) -> io::Result<(PathBuf, File)> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.dir)?;
        let path = self.dir.join(id.to_string());
        let mut file = File::create_new(&path)?;
        // The record becomes valid only under the lock.
        file.lock()?;
        let stamp = self.stamp(&file)?;
        file.write_all(stamp.as_bytes())?;
        for durable in path.ancestors().take(3) {
            File::open(durable)?.sync_all()?;
        }
        Ok((path, file))
    }

    /// Returns the client ids of the valid records that no process has locked. Blocks.
    fn find_dead(&self) -> Vec<Uuid> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok());
        let (ids, mut dead): (Vec<_>, _) = (ids.collect(), Vec::new());
        for id in &ids {
            let path = self.dir.join(id.to_string());
            let Some(mut file) = File::open(&path).ok().filter(|it| it.try_lock().is_ok()) else {
                continue;
            };
            let mut content = String::new();
            if file.read_to_string(&mut content).is_ok()
                && self.stamp(&file).is_ok_and(|stamp| stamp == content)
            {
                dead.push(*id);
            } else if ids.len() > MAX_RECORDS {
                // After a failure, the next mount tries again.
                let _ = fs::remove_file(&path);
            }
        }
        dead
    }
}

async fn report(client: &Client, id: Uuid, record: Option<PathBuf>) -> Result<()> {
    client.report_death(id.into_bytes()).await?;
    // A record that stays causes a further report, which has no effect.
    let _ = blocking(move || record.map(fs::remove_file)).await;
    Ok(())
}

/// The client id, the cluster id, the OMs, the configuration, the working directory and the record of a mount.
type ReaperInput = (
    Uuid,
    Option<String>,
    Vec<String>,
    Vec<(String, String)>,
    Option<PathBuf>,
    Option<PathBuf>,
);

/// Encodes the [`ReaperInput`] of the mount that uses `client`.
pub(crate) fn reaper_input(client: &Client, config: &Config, record: Option<&Path>) -> String {
    let pairs: Vec<_> = config
        .iter()
        .filter(|(key, _)| config.is_set(key))
        .collect();
    let working_dir = std::env::current_dir().ok();
    let input = json!([
        Uuid::from_bytes(client.id()),
        client.cluster_id(),
        client.config().om,
        pairs,
        working_dir.as_deref().and_then(Path::to_str),
        record.and_then(Path::to_str),
    ]);
    input.to_string()
}

/// Runs the reaper of the process `server`. Without one, reports its death.
pub(crate) async fn run_reaper(server: Option<i32>) -> Result<()> {
    let input = std::env::var(reaper::INPUT_ENV).unwrap_or_default();
    let Some(server) = server else {
        let reporting = report_as_reaper(serde_json::from_str(&input)?);
        return tokio::time::timeout(REPORT_TIMEOUT, reporting).await?;
    };
    reaper::reap(server).await?;
    // The OM of `ozone up` has died with its mount.
    if input.is_empty() {
        return Ok(());
    }
    // The new program has no descriptor of the FUSE connection, so no application waits for the report.
    let mut reporter = Command::new("/proc/self/exe");
    reporter.arg0("ozone").arg(reaper::COMMAND);
    Err(reporter.stdout(Stdio::null()).exec().into())
}

async fn report_as_reaper(
    (id, cluster, om, pairs, working_dir, record): ReaperInput,
) -> Result<()> {
    // The directory matters only for relative paths of credentials.
    let _ = working_dir.map(std::env::set_current_dir);
    let config = Config::from_pairs(pairs).context("the mount's configuration")?;
    let mut config = blocking(move || ClientConfig::from_config(&config)).await??;
    config.om = om;
    let client = Client::connect(config).await?;
    ensure!(
        client.cluster_id() == cluster.as_deref(),
        "another cluster has the address of the OM"
    );
    report(&client, id, record).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(dir: &Path, cluster: &str) -> Records {
        Records {
            dir: dir.join("records"),
            remote_cluster: Some(cluster.to_owned()),
        }
    }

    #[test]
    fn only_the_unlocked_original_of_a_record_proves_a_death_and_only_in_its_cluster() {
        let [host, clone] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (own, copied) = (records(host.path(), "a"), records(clone.path(), "a"));
        let id = Uuid::from_u128(7);
        let (path, locked) = own.create(id).unwrap();
        fs::create_dir(&copied.dir).unwrap();
        fs::copy(path, copied.dir.join(id.to_string())).unwrap();
        assert!(own.find_dead().is_empty() && copied.find_dead().is_empty());
        locked.unlock().unwrap();
        assert!(records(host.path(), "b").find_dead().is_empty());
        assert_eq!(own.find_dead(), [id]);
    }
}
