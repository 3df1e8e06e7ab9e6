//! The connection to a store, as the `AWS_*` variables of the environment describe it.

use std::env;
use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions};

use crate::error::{MirrorError, Result};

/// It includes the transfer, so it must suffice for the slowest link. TCP's keepalive finds a dead peer much sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) struct Store {
    /// `s3://bucket/prefix`.
    pub(super) url: String,
    pub(super) prefix: Path,
    pub(super) s3: AmazonS3,
    /// The bucket's HTTP address, without a final slash.
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) is_anonymous: bool,
    pub(super) options: ClientOptions,
}

impl Store {
    /// Sends no request.
    pub(super) async fn connect(url: &str) -> Result<Arc<Self>> {
        let url = url.trim_end_matches('/').to_owned();
        let configure = move || {
            Self::configure(&url).map_err(|error| MirrorError::Refused(format!("{url}: {error}")))
        };
        Ok(Arc::new(tokio::task::spawn_blocking(configure).await??))
    }

    fn configure(url: &str) -> Result<Self, Box<dyn Error>> {
        let path = url
            .strip_prefix("s3://")
            .filter(|it| !it.starts_with('/'))
            .ok_or("expected s3://bucket/prefix")?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        // This fails only if the process has a provider already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
        let value = |key| builder.get_config_value(&key);
        let is_set = |key| {
            value(key)
                .is_some_and(|it| ["1", "true", "on", "yes", "y"].contains(&&*it.to_lowercase()))
        };
        let region = value(Key::Region).unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = match value(Key::S3Endpoint).or_else(|| value(Key::Endpoint)) {
            Some(host) if is_set(Key::VirtualHostedStyleRequest) => {
                host.trim_end_matches('/').to_owned()
            }
            Some(host) => format!("{}/{bucket}", host.trim_end_matches('/')),
            None => format!("https://s3.{region}.amazonaws.com/{bucket}"),
        };
        if !reqwest::Url::parse(&endpoint).is_ok_and(|it| matches!(it.scheme(), "http" | "https")) {
            return Err(
                format!("{endpoint} is no URL: set AWS_ENDPOINT_URL to https://host:port").into(),
            );
        }
        let options = client_options(endpoint.starts_with("http://"))?;
        Ok(Self {
            url: url.to_owned(),
            prefix: Path::parse(prefix)?,
            is_anonymous: is_set(Key::SkipSignature),
            s3: builder.with_client_options(options.clone()).build()?,
            endpoint,
            region,
            options,
        })
    }

    pub(super) fn path(&self, name: &str) -> Path {
        self.prefix
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }

    /// Adds the deepest cause, such as a refused certificate, which the library's text omits.
    pub(super) fn failure(&self, error: impl Into<Box<dyn Error + Send + Sync>>) -> MirrorError {
        let error = error.into();
        let mut reason = error.to_string();
        let cause = std::iter::successors(error.source(), |&it| it.source()).last();
        if let Some(cause) = cause
            .map(ToString::to_string)
            .filter(|it| !reason.contains(it))
        {
            reason = format!("{reason}: {cause}");
        }
        MirrorError::Store {
            url: self.url.clone(),
            reason,
        }
    }

    pub(super) fn refusal(&self, predicate: impl Display) -> MirrorError {
        MirrorError::Refused(format!("{} {predicate}", self.url))
    }

    pub(super) fn damage(&self, what: impl Display) -> MirrorError {
        self.refusal(format!(
            "is damaged: {what}; put the original object back, or mirror to a new prefix"
        ))
    }
}

fn client_options(allows_http: bool) -> Result<ClientOptions, Box<dyn Error>> {
    let mut options = ClientOptions::new()
        .with_timeout(REQUEST_TIMEOUT)
        .with_allow_http(allows_http);
    options = options.with_no_system_certificates(allows_http);
    if let Ok(file) = env::var("AWS_CA_BUNDLE") {
        let bundle =
            std::fs::read(&file).map_err(|error| format!("AWS_CA_BUNDLE={file}: {error}"))?;
        for certificate in Certificate::from_pem_bundle(&bundle)? {
            options = options.with_root_certificate(certificate);
        }
    }
    for (name, value) in env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("AWS_")
            && let Ok(Key::Client(key)) = name.to_lowercase().parse()
        {
            options = options.with_config(key, value.to_string_lossy());
        }
    }
    Ok(options)
}
