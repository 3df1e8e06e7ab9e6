//! Objects in an S3 store, by presigned requests with the bucket in the path.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use ozone_common::config::Config;
use ozone_security::web_client::{self, WebClient};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::Store;
use crate::error::{BackupError, Result, at};

const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses before the repetitions of a request.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
const MAX_RESPONSE_BYTES: usize = 1 << 30;

type Reply = Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>>;

pub(crate) struct S3 {
    url: String,
    bucket: Bucket,
    /// Empty, or ends with a slash.
    prefix: String,
    credentials: Credentials,
    client: WebClient,
    runtime: Handle,
    stop: CancellationToken,
}

fn parse_url(url: &str, region: &str) -> Option<(Bucket, String)> {
    let uri: Uri = url.parse().ok()?;
    let endpoint = format!("{}://{}", uri.scheme()?, uri.authority()?);
    let mut parts = uri.path().split('/').filter(|part| !part.is_empty());
    let name = parts.next()?.to_owned();
    let bucket = Bucket::new(
        endpoint.parse().ok()?,
        UrlStyle::Path,
        name,
        region.to_owned(),
    );
    Some((bucket.ok()?, parts.flat_map(|part| [part, "/"]).collect()))
}

fn read_credentials(config: &Config) -> Result<Credentials> {
    let path = Path::new(config.get_str("ozone.backup.s3.credentials.file")?);
    let text = std::fs::read_to_string(path).map_err(at(path))?;
    let (key, secret) = text.trim().split_once(':').ok_or_else(|| {
        BackupError::Invalid(format!("{}: expected ACCESS_KEY:SECRET", path.display()))
    })?;
    Ok(Credentials::new(key, secret))
}

/// Returns the code of an error response. The rest of it may repeat the signed request.
fn error_code(body: &[u8]) -> Option<&str> {
    let (_, rest) = std::str::from_utf8(body).ok()?.split_once("<Code>")?;
    Some(rest.split_once('<')?.0)
}

impl S3 {
    /// Must run on a blocking thread of a runtime. `stop` interrupts requests.
    pub(crate) fn new(url: &str, config: &Config, stop: CancellationToken) -> Result<Self> {
        let (bucket, prefix) = parse_url(url, config.get_str("ozone.backup.s3.region")?)
            .ok_or_else(|| {
                BackupError::Invalid(format!("{url}: expected https://HOST/BUCKET/PREFIX"))
            })?;
        let authorities = config.get("ozone.backup.s3.ca.file").map(Path::new);
        let client = web_client::new(authorities)
            .map_err(|error| BackupError::Invalid(error.to_string()))?;
        Ok(Self {
            url: url.to_owned(),
            bucket,
            prefix,
            credentials: read_credentials(config)?,
            client,
            runtime: Handle::current(),
            stop,
        })
    }

    fn error(&self, cause: impl ToString) -> BackupError {
        BackupError::S3 {
            url: self.url.clone(),
            cause: cause.to_string(),
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn attempt(&self, method: &Method, url: &str, body: &Bytes) -> Reply {
        let request = Request::builder()
            .method(method)
            .uri(url)
            .body(Full::new(body.clone()))?;
        let exchange = async {
            let (head, body) = self.client.request(request).await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
            Reply::Ok((head.status, body.to_bytes()))
        };
        tokio::time::timeout(TIMEOUT, exchange).await?
    }

    /// Returns the body of the response, or `None` if the object does not exist.
    fn send<'a>(
        &self,
        method: &Method,
        action: &impl S3Action<'a>,
        body: &Bytes,
    ) -> Result<Option<Bytes>> {
        let url = action.sign(SIGNATURE_LIFETIME);
        let attempts = async {
            for pause in RETRY_PAUSES {
                match self.attempt(method, url.as_str(), body).await {
                    Ok(reply) if !reply.0.is_server_error() => return Ok(reply),
                    _ => tokio::time::sleep(pause).await,
                }
            }
            self.attempt(method, url.as_str(), body).await
        };
        let reply = self
            .runtime
            .block_on(self.stop.run_until_cancelled(attempts));
        let (status, body) = reply.ok_or(BackupError::Stopped)?.map_err(|error| {
            let mut cause: &dyn Error = &*error;
            while let Some(deeper) = cause.source() {
                cause = deeper;
            }
            self.error(cause)
        })?;
        if status.is_success() {
            return Ok(Some(body));
        }
        match error_code(&body).unwrap_or_default() {
            "NoSuchKey" if *method != Method::PUT => Ok(None),
            code => Err(self.error(format!("{method} has failed with {status} {code}"))),
        }
    }
}

impl Store for S3 {
    fn put(&self, name: &str, content: Vec<u8>) -> Result<()> {
        let key = self.key(name);
        let action = self.bucket.put_object(Some(&self.credentials), &key);
        self.send(&Method::PUT, &action, &content.into()).map(drop)
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let key = self.key(name);
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        Ok(self
            .send(&Method::GET, &action, &Bytes::new())?
            .map(Vec::from))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let key = self.key(name);
        let action = self.bucket.delete_object(Some(&self.credentials), &key);
        self.send(&Method::DELETE, &action, &Bytes::new()).map(drop)
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let prefix = self.key(folder);
        let (mut names, mut token) = (Vec::new(), None::<String>);
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix.as_str());
            action.with_delimiter("/");
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let body = self
                .send(&Method::GET, &action, &Bytes::new())?
                .unwrap_or_default();
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&body))
                .map_err(|error| self.error(format!("unreadable listing: {error}")))?;
            let folders = page.common_prefixes.iter().map(|folder| &folder.prefix);
            let keys = page
                .contents
                .iter()
                .map(|object| &object.key)
                .chain(folders);
            let found =
                keys.filter_map(|key| key.trim_end_matches('/').strip_prefix(prefix.as_str()));
            names.extend(found.map(str::to_owned));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }
}
