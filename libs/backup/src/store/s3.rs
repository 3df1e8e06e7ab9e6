//! Objects in an S3 store, with the bucket in the path of each request.

use std::path::Path;
use std::time::Duration;

use object_store::{ObjectStore, ObjectStoreExt};
use ozone_config::Config;
use ozone_s3_client::{S3Client, Settings, describe, error_code};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::Store;
use crate::error::{BackupError, Result, at};

const CREDENTIALS_FILE: &str = "ozone.backup.s3.credentials.file";
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: usize = 3;
const MAX_OBJECT_BYTES: u64 = 1 << 30;

pub(crate) struct S3 {
    url: String,
    client: S3Client,
    runtime: Handle,
    stop: CancellationToken,
}

fn read_credentials(path: &Path) -> Result<(String, String)> {
    let text = std::fs::read_to_string(path).map_err(at(path))?;
    let (key, secret) = text.trim().split_once(':').ok_or_else(|| {
        BackupError::Invalid(format!("{}: expected ACCESS_KEY:SECRET", path.display()))
    })?;
    Ok((key.to_owned(), secret.to_owned()))
}

/// Returns `None` if the object does not exist. The library's `NotFound` would also hide a missing bucket.
fn if_present<T>(outcome: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match outcome {
        Err(error) if error_code(&error.to_string()) == Some("NoSuchKey") => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl S3 {
    /// Must run on a blocking thread of a runtime. `stop` interrupts requests.
    pub(crate) fn new(url: &str, config: &Config, stop: CancellationToken) -> Result<Self> {
        let file = config.get(CREDENTIALS_FILE).map(Path::new);
        let credentials = file.map(read_credentials).transpose()?;
        let settings = Settings {
            region: config.get_str("ozone.backup.s3.region")?,
            credentials: credentials
                .as_ref()
                .map(|(key, secret)| (&**key, &**secret)),
            authorities: config.get("ozone.backup.s3.ca.file"),
            timeout: TIMEOUT,
            retries: RETRIES,
        };
        let store = Self {
            url: url.to_owned(),
            client: S3Client::from_settings(url, &settings)
                .map_err(|error| BackupError::Invalid(format!("{url}: {error}")))?,
            runtime: Handle::current(),
            stop,
        };
        match store.run(store.client.s3.credentials().get_credential()) {
            Err(BackupError::S3 { cause, .. }) => Err(BackupError::Invalid(format!(
                "{url}: the environment has no credentials ({cause}): set {CREDENTIALS_FILE}"
            ))),
            outcome => outcome.map(|_| store),
        }
    }

    fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        let request = self.stop.run_until_cancelled(request);
        let outcome = self.runtime.block_on(request).ok_or(BackupError::Stopped)?;
        outcome.map_err(|error| BackupError::S3 {
            url: self.url.clone(),
            cause: describe(&error),
        })
    }
}

impl Store for S3 {
    fn put(&self, name: &str, content: Vec<u8>) -> Result<()> {
        let path = self.client.path(name);
        self.run(self.client.s3.put(&path, content.into()))
            .map(drop)
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let path = self.client.path(name);
        match self.run(async { if_present(self.client.s3.get(&path).await) })? {
            Some(found) if found.meta.size > MAX_OBJECT_BYTES => {
                Err(BackupError::Damaged(name.to_owned()))
            }
            Some(found) => Ok(Some(self.run(found.bytes())?.into())),
            None => Ok(None),
        }
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.client.path(name);
        self.run(async { if_present(self.client.s3.delete(&path).await).map(drop) })
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let folder = self.client.path(folder);
        let listing = self.run(self.client.s3.list_with_delimiter(Some(&folder)))?;
        let objects = listing.objects.iter().map(|object| &object.location);
        let paths = objects.chain(&listing.common_prefixes);
        // A store may list the folder itself as an object.
        let names = paths
            .filter(|it| **it != folder)
            .filter_map(|it| it.filename());
        Ok(names.map(str::to_owned).collect())
    }
}
