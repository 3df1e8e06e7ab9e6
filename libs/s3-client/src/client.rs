//! Builds a client from the environment of a command, or from the settings of a server.

use std::env;
use std::error::Error;
use std::time::Duration;

use http::Uri;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, RetryConfig};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// It includes the transfer, so it must suffice for the slowest link. TCP's keepalive finds a dead peer much sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);

/// A server's means to reach a store.
pub struct Settings<'a> {
    /// The region in signatures.
    pub region: &'a str,
    /// The access key and its secret. Without them, the `AWS_*` variables or the host's role provide credentials.
    pub credentials: Option<(&'a str, &'a str)>,
    /// A PEM file with authorities, which replace those of the system.
    pub authorities: Option<&'a str>,
    /// The deadline of one attempt.
    pub timeout: Duration,
    /// The most repetitions of a request.
    pub retries: usize,
}

/// A prefix in a bucket of a store. The constructors read files, but send no request.
pub struct S3Client {
    /// The client of the whole bucket.
    pub s3: AmazonS3,
    /// It may be empty.
    pub prefix: Path,
    /// The bucket's HTTP address, without a final slash.
    pub endpoint: String,
    /// The region in signatures.
    pub region: String,
    /// Whether requests have no signature.
    pub is_anonymous: bool,
    /// For callers that send their own requests.
    pub options: ClientOptions,
}

impl S3Client {
    /// Reaches `s3://bucket/prefix` as the `AWS_*` variables of the environment describe it.
    pub fn from_env(url: &str) -> Result<Self> {
        let path = url
            .strip_prefix("s3://")
            .filter(|it| !it.starts_with('/'))
            .ok_or("expected s3://bucket/prefix")?;
        Self::build(AmazonS3Builder::from_env(), path, |mut options| {
            options = options.with_timeout(REQUEST_TIMEOUT);
            if let Ok(file) = env::var("AWS_CA_BUNDLE") {
                options =
                    trust(options, &file).map_err(|error| format!("AWS_CA_BUNDLE={error}"))?;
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
        })
    }

    /// Reaches `https://HOST/BUCKET/PREFIX`.
    pub fn from_settings(url: &str, settings: &Settings<'_>) -> Result<Self> {
        let (host, path) = split_url(url).ok_or("expected https://HOST/BUCKET/PREFIX")?;
        let builder = match settings.credentials {
            Some((key, secret)) => AmazonS3Builder::new()
                .with_access_key_id(key)
                .with_secret_access_key(secret),
            None => AmazonS3Builder::from_env().with_virtual_hosted_style_request(false),
        };
        let builder = builder
            .with_config(Key::S3Endpoint, host)
            .with_region(settings.region)
            // Not every store has DeleteObjects.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: settings.retries,
                ..Default::default()
            });
        Self::build(builder, &path, |options| {
            let options = options.with_timeout(settings.timeout);
            match settings.authorities {
                Some(file) => trust(options.with_no_system_certificates(true), file),
                None => Ok(options),
            }
        })
    }

    /// `path` is `bucket/prefix`.
    fn build(
        builder: AmazonS3Builder,
        path: &str,
        adjust: impl FnOnce(ClientOptions) -> Result<ClientOptions>,
    ) -> Result<Self> {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        // This fails only if the process has a provider already.
        #[expect(
            deprecated,
            reason = "docs/design/architecture.md explains the choice of ring"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = builder.with_bucket_name(bucket);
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
        if !is_web_url(&endpoint) {
            return Err(
                format!("{endpoint} is no URL: set AWS_ENDPOINT_URL to https://host:port").into(),
            );
        }
        let is_plain = endpoint.starts_with("http://");
        let options = ClientOptions::new().with_allow_http(is_plain);
        let options = adjust(options.with_no_system_certificates(is_plain))?;
        Ok(Self {
            prefix: Path::parse(prefix)?,
            is_anonymous: is_set(Key::SkipSignature),
            s3: builder.with_client_options(options.clone()).build()?,
            endpoint,
            region,
            options,
        })
    }

    /// Returns the path of an object or a folder below the prefix.
    pub fn path(&self, name: &str) -> Path {
        self.prefix
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }
}

fn is_web_url(text: &str) -> bool {
    reqwest::Url::parse(text).is_ok_and(|it| matches!(it.scheme(), "http" | "https"))
}

/// Returns the address of the host, and the path without its empty parts. Percent signs are literal.
fn split_url(url: &str) -> Option<(String, String)> {
    let uri: Uri = url.parse().ok()?;
    let host = format!("{}://{}", uri.scheme()?, uri.authority()?);
    let parts = Vec::from_iter(uri.path().split('/').filter(|part| !part.is_empty()));
    (is_web_url(&host) && !parts.is_empty()).then(|| (host, parts.join("/")))
}

/// Adds the authorities of a PEM file.
fn trust(options: ClientOptions, file: &str) -> Result<ClientOptions> {
    let read = || Result::Ok(Certificate::from_pem_bundle(&std::fs::read(file)?)?);
    let bundle = read().map_err(|error| format!("{file}: {error}"))?;
    Ok(bundle
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(url: &str, authorities: Option<&str>) -> Result<S3Client> {
        let settings = Settings {
            region: "eu-west-1",
            credentials: Some(("key", "secret")),
            authorities,
            timeout: Duration::from_secs(1),
            retries: 0,
        };
        S3Client::from_settings(url, &settings)
    }

    #[test]
    fn the_prefix_of_a_url_is_literal_but_for_its_empty_parts() {
        let nested = client("http://host:9000//safe/a%20b//~c/", None).unwrap();
        assert_eq!(nested.endpoint, "http://host:9000/safe");
        assert_eq!(nested.path("om/1").as_ref(), "a%20b/~c/om/1");
        let whole = client("http://host/safe", None).unwrap();
        assert_eq!(whole.path("om/").as_ref(), "om");
    }

    #[test]
    fn a_refusal_names_the_form_of_the_url_or_the_missing_file() {
        let refusal = |url, file| client(url, file).err().unwrap().to_string();
        assert!(refusal("https://host/", None).contains("HOST/BUCKET"));
        assert!(refusal("https://host/safe", Some("/no/ca.pem")).starts_with("/no/ca.pem: "));
    }
}
