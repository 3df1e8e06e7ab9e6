//! The place of backups, and the series in it.

use std::collections::HashSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_config::{Config, ConfigSources, Source};
use ozone_disk::data_dir::{is_formatted, pool};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::cipher::Cipher;
use crate::error::{BackupError, Result};
use crate::series::{Backup, Series};
use crate::source::ServerDirs;
use crate::store::{Directory, S3, Store};

const DIR: &str = "ozone.backup.dir";
const DISKS: &str = "hdds.datanode.dir";
const KEY_FILE: &str = "ozone.backup.key.file";
/// The series of former members and keys that a service keeps: those of two restores or new keys, with three members.
const KEPT_FORMER: usize = 6;

#[derive(Debug, Clone)]
enum Place {
    /// A directory that is created on demand, and may share its disk with the database.
    Local(PathBuf),
    /// A directory that must exist, because its filesystem may not be mounted.
    Directory(PathBuf),
    S3(String),
}

/// The place of a repository, and the means to open it.
#[derive(Debug, Clone)]
pub struct Location {
    place: Place,
    key_file: Option<PathBuf>,
    config: Config,
}

impl Location {
    /// Returns the location to which a server writes. Refuses a remote one without a key.
    pub fn configured(config: &Config, dirs: &ServerDirs) -> Result<Self> {
        if let Some(remote) = config
            .get("ozone.backup.remote")
            .filter(|it| !it.is_empty())
        {
            let location = Self::parse(remote, config)?;
            return match location.is_encrypted() {
                true => Ok(location),
                false => Err(BackupError::Invalid(format!(
                    "ozone.backup.remote needs {KEY_FILE}, because backups hold the cluster's private keys"
                ))),
            };
        }
        let dir = match config.is_set(DIR) {
            true => config.get_dir(DIR)?,
            false => dirs.db.with_file_name("backups"),
        };
        Ok(Self::new(Place::Local(dir), config))
    }

    /// Returns the places for a copy of the backups, if these share the filesystem of the database: one on each data disk
    /// of this host that does not. They are encrypted, because data disks leave the host when they are replaced. Blocks,
    /// and looks at a disk only when the caller asks for the next place.
    pub fn on_data_disks(&self, dirs: &ServerDirs) -> impl Iterator<Item = Self> {
        let own = pool(&dirs.db).ok();
        let disks = match &self.place {
            Place::Local(dir) if pool(dir).ok() == own => self.data_disks(),
            _ => Vec::new(),
        };
        let apart = disks
            .into_iter()
            .filter(move |it| is_formatted(it) && pool(it).ok() != own);
        apart.map(|disk| Self {
            place: Place::Local(disk.join("backups")),
            key_file: self.key_file_of_copies(),
            config: self.config.clone(),
        })
    }

    /// Reads the site file again, because `ozone disk` changes the disks and restarts only the datanode.
    fn data_disks(&self) -> Vec<PathBuf> {
        let present = match self.config.source(DISKS) {
            Source::File(site) => {
                Config::load(&ConfigSources::of_process(Some(site.clone()), Vec::new())).ok()
            }
            _ => None,
        };
        // A host may have no datanode.
        let disks = present.as_ref().unwrap_or(&self.config).get_dirs(DISKS);
        disks.unwrap_or_default()
    }

    /// Returns the file with the key of [those copies](Self::on_data_disks). It may not exist.
    pub fn key_file_of_copies(&self) -> Option<PathBuf> {
        let Place::Local(dir) = &self.place else {
            return None;
        };
        self.key_file.clone().or(Some(dir.with_extension("key")))
    }

    /// Returns the file with the key, if the backups are encrypted.
    pub fn key_file(&self) -> Option<&Path> {
        self.key_file.as_deref()
    }

    /// Fails if a server could not open its location. Writes nothing, and needs a blocking thread of a runtime.
    pub fn check(config: &Config, dirs: &ServerDirs) -> Result<()> {
        let location = Self::configured(config, dirs)?;
        match &location.place {
            // The credentials are in the environment of the server.
            Place::S3(_) if !config.is_set("ozone.backup.s3.credentials.file") => location
                .key_file
                .iter()
                .try_for_each(|path| Cipher::from_file(path).map(drop)),
            _ => location.open().map(drop),
        }
    }

    /// Parses an absolute path or the URL of an S3 store. `config` has the key and the credentials.
    pub fn parse(text: &str, config: &Config) -> Result<Self> {
        let place = match text.split_once("://") {
            Some(("http" | "https", rest)) if !rest.contains(['@', '?']) => {
                Place::S3(text.to_owned())
            }
            None if Path::new(text).is_absolute() => Place::Directory(text.into()),
            _ => {
                let expected =
                    "the place of backups must be an absolute path, or https://HOST/BUCKET/PREFIX";
                return Err(BackupError::Invalid(expected.to_owned()));
            }
        };
        Ok(Self::new(place, config))
    }

    /// Returns the backup to restore: `id`, or the newest usable one of `service`. Refuses it if its layout is too old.
    ///
    /// `cluster` is that of the server, if it is formatted. `note` receives remarks for the operator. Blocks.
    pub fn select(
        &self,
        service: &str,
        id: Option<&str>,
        cluster: Option<&str>,
        note: &dyn Fn(String),
    ) -> Result<(Series, Backup)> {
        let (mut found, mut all) = (Vec::new(), Vec::new());
        for series in self.open()?.all_series()? {
            for backup in series.list()? {
                let info = &backup.info;
                all.push(info.clone());
                if info.service != service || id.is_some_and(|id| id != info.id) {
                    continue;
                }
                if !info.damage.is_empty() {
                    note(format!("skipping {}: {}", info.id, info.damage));
                } else if cluster.is_some_and(|own| own != info.cluster_id) {
                    note(format!(
                        "skipping {}: this server's VERSION file names another cluster",
                        info.id
                    ));
                } else {
                    found.push((series.clone(), backup));
                }
            }
        }
        found.sort_by_key(|(_, backup)| backup.recency());
        let Some((series, mut newest)) = found.pop() else {
            return Err(BackupError::Invalid(format!(
                "{self} has no such backup that is usable: see `ozone admin backup list --from PLACE`"
            )));
        };
        if found
            .iter()
            .any(|(_, other)| other.info.cluster_id != newest.info.cluster_id)
        {
            return Err(BackupError::Invalid(format!(
                "{self} has backups of several clusters: name one by its id"
            )));
        }
        if let Some(earlier) = newest.before_epoch(found.iter().map(|(_, backup)| backup)) {
            note(format!(
                "note: the newest backup follows a step back in time; to undo that step, restore {}",
                earlier.info.id
            ));
        }
        series.check_layout(&newest)?;
        newest.compare_revocations(&all);
        Ok((series, newest))
    }

    fn new(place: Place, config: &Config) -> Self {
        let key_file = config
            .get(KEY_FILE)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from);
        Self {
            place,
            key_file,
            config: config.clone(),
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.key_file.is_some()
    }

    /// Reads the key and the credentials. This call, and all on its result, need a blocking thread of a runtime.
    pub fn open(&self) -> Result<Repository> {
        self.open_with(0, CancellationToken::new())
    }

    /// Writes leave `reserve` bytes of a local disk free. `stop` interrupts long calls.
    pub(crate) fn open_with(&self, reserve: u64, stop: CancellationToken) -> Result<Repository> {
        let store: Arc<dyn Store> = match self.place.clone() {
            Place::Local(root) => Arc::new(Directory { root, reserve }),
            Place::Directory(root) if root.is_dir() => Arc::new(Directory { root, reserve: 0 }),
            Place::Directory(_) => {
                return Err(BackupError::Invalid(format!(
                    "{self} is not a directory: mount its filesystem, or create it"
                )));
            }
            Place::S3(url) => Arc::new(S3::new(&url, &self.config, stop.clone())?),
        };
        let cipher = Arc::new(match &self.key_file {
            Some(path) => Cipher::from_file(path)?,
            None => Cipher::plain(),
        });
        Ok(Repository {
            store,
            cipher,
            stop,
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Local(dir) | Place::Directory(dir) => write!(f, "{}", dir.display()),
            Place::S3(url) => f.write_str(url),
        }
    }
}

/// An open [`Location`]. A series has the folder `<service>_<member>_<key>`, so a new key begins a new series.
pub struct Repository {
    store: Arc<dyn Store>,
    cipher: Arc<Cipher>,
    stop: CancellationToken,
}

/// Returns the service and the member in the name of a series.
fn writer(name: &str) -> Option<(&str, Uuid)> {
    let mut parts = name.split('_');
    Some((parts.next()?, Uuid::parse_str(parts.next()?).ok()?))
}

impl Repository {
    pub(crate) fn series_of(&self, service: &str, member: Uuid) -> Series {
        self.series(format!("{service}_{member}_{}", self.cipher.id()))
    }

    /// Returns the series of this key, and fails if there are only others. With a key, unencrypted series do not count:
    /// any writer of the store could have forged them.
    pub fn all_series(&self) -> Result<Vec<Series>> {
        let mut names = self.store.list("")?;
        names.retain(|name| writer(name).is_some());
        let (has_any, key) = (!names.is_empty(), self.cipher.id());
        names.retain(|name| name.ends_with(&key));
        if has_any && names.is_empty() {
            return Err(BackupError::Invalid(format!(
                "these backups have another key: set {KEY_FILE} to their key, or to nothing if they are not encrypted"
            )));
        }
        Ok(names.into_iter().map(|name| self.series(name)).collect())
    }

    /// Deletes the oldest series of a service that are no longer written. Each of `members` keeps that of this key, and
    /// its newest, because it may have another key.
    pub(crate) fn prune_former(
        &self,
        cluster_id: &str,
        service: &str,
        members: &[Uuid],
    ) -> Result<()> {
        let mut found = Vec::new();
        for name in self.store.list("")? {
            if let Some((_, member)) = writer(&name).filter(|(own, _)| *own == service)
                && let Some(time_ms) = self.series(name.clone()).last_written_by(cluster_id)
            {
                found.push((time_ms, member, name));
            }
        }
        found.sort();
        let (key, mut seen) = (self.cipher.id(), HashSet::new());
        let former = found.into_iter().rev().filter(|(_, member, name)| {
            !(members.contains(member) && (seen.insert(*member) || name.ends_with(&key)))
        });
        for (_, _, name) in former.skip(KEPT_FORMER) {
            tracing::info!(
                folder = name,
                "deleting the backups of a former member or key"
            );
            self.series(name).remove()?;
        }
        Ok(())
    }

    fn series(&self, name: String) -> Series {
        Series::new(
            name,
            self.store.clone(),
            self.cipher.clone(),
            self.stop.clone(),
        )
    }
}
