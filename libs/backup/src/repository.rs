//! The place of backups, and the series in it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_common::config::Config;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::cipher::Cipher;
use crate::error::{BackupError, Result};
use crate::series::Series;
use crate::source::ServerDirs;
use crate::store::{Directory, S3, Store};

const DIR: &str = "ozone.backup.dir";
const KEY_FILE: &str = "ozone.backup.key.file";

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

impl Repository {
    pub(crate) fn series_of(&self, service: &str, member: Uuid) -> Series {
        self.series(format!("{service}_{member}_{}", self.cipher.id()))
    }

    /// Returns the series of this key, and fails if there are only others. With a key, unencrypted series do not count:
    /// any writer of the store could have forged them.
    pub fn all_series(&self) -> Result<Vec<Series>> {
        let mut names = self.store.list("")?;
        names.retain(|name| {
            name.split('_')
                .nth(1)
                .is_some_and(|id| Uuid::parse_str(id).is_ok())
        });
        let (has_any, key) = (!names.is_empty(), self.cipher.id());
        names.retain(|name| name.ends_with(&key));
        if has_any && names.is_empty() {
            return Err(BackupError::Invalid(format!(
                "these backups have another key: set {KEY_FILE} to their key, or to nothing if they are not encrypted"
            )));
        }
        Ok(names.into_iter().map(|name| self.series(name)).collect())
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
