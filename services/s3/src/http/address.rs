//! Virtual-hosted addresses (`BUCKET.DOMAIN/KEY`). Only `s3s` sees them, because the signature covers the path as it was
//! sent. All other code sees the path style (`/BUCKET/KEY`).

use std::sync::Arc;

use http::header::HOST;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Extensions, Uri};
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Result, s3_error};

use crate::http::uri::escape;

/// The domains of `ozone.s3g.domain.name`. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Domains(Arc<[String]>);

fn without_port(host: &str) -> String {
    let name = host.split(':').next().unwrap_or_default();
    name.trim_matches('.').to_ascii_lowercase()
}

impl Domains {
    pub(crate) fn new(names: &[String]) -> Self {
        Self(names.iter().map(|name| without_port(name)).collect())
    }

    /// Returns the labels before the longest matching domain. Any other host takes paths.
    fn bucket(&self, host: &str) -> Option<String> {
        let host = without_port(host);
        let is_name = host
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it));
        if !is_name || self.0.contains(&host) {
            return None;
        }
        let buckets = self
            .0
            .iter()
            .filter_map(|domain| host.strip_suffix(domain.as_str())?.strip_suffix('.'));
        buckets.min_by_key(|bucket| bucket.len()).map(str::to_owned)
    }

    /// Gives `request` its path-style URI and its [`Address`].
    pub(crate) fn resolve(&self, request: &mut Parts, is_secure: bool) -> S3Result<()> {
        let host = request
            .headers
            .get(HOST)
            .and_then(|it| it.to_str().ok())
            .unwrap_or_default();
        let bucket = self.bucket(host);
        if let Some(bucket) = &bucket {
            request.uri = parse(&format!("/{bucket}{}", target(&request.uri)))?;
        }
        let scheme = if is_secure { "https" } else { "http" };
        request.extensions.insert(Address {
            origin: format!("{scheme}://{host}"),
            bucket,
        });
        Ok(())
    }
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(match self.bucket(host) {
            Some(bucket) => VirtualHost::new(host).with_bucket(bucket),
            None => VirtualHost::new(host),
        })
    }
}

fn target(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", PathAndQuery::as_str)
}

fn parse(target: &str) -> S3Result<Uri> {
    target
        .parse()
        .map_err(|_| s3_error!(InvalidURI, "The host and the path do not form a valid URI"))
}

/// A request extension with the address that the client has used.
#[derive(Clone, Default)]
pub(crate) struct Address {
    origin: String,
    /// The bucket in the host name.
    bucket: Option<String>,
}

impl Address {
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Returns the URL of a key in the request's bucket.
    pub(crate) fn url(&self, bucket: &str, key: &str) -> String {
        match self.bucket {
            Some(_) => format!("{}/{}", self.origin, escape(key)),
            None => format!("{}/{bucket}/{}", self.origin, escape(key)),
        }
    }
}

/// A request extension that keeps the path-style URI while `s3s` has the request.
#[derive(Clone)]
struct PathStyle(Uri);

/// Restores the URI that the client has signed.
pub(crate) fn restore_signed(request: &mut Parts) -> S3Result<()> {
    let Some(Address {
        bucket: Some(bucket),
        ..
    }) = request.extensions.get()
    else {
        return Ok(());
    };
    let signed = parse(
        target(&request.uri)
            .get(1 + bucket.len()..)
            .unwrap_or_default(),
    )?;
    let path_style = std::mem::replace(&mut request.uri, signed);
    request.extensions.insert(PathStyle(path_style));
    Ok(())
}

/// Reverts [`restore_signed`].
pub(crate) fn path_style(signed: &Uri, extensions: &Extensions) -> Uri {
    extensions
        .get::<PathStyle>()
        .map_or(signed, |it| &it.0)
        .clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_domain_decides_and_other_hosts_name_no_bucket() {
        let domains = Domains::new(&["example.com".into(), "S3.example.com".into()]);
        assert_eq!(
            domains.bucket("a.b.s3.Example.com.:9878").as_deref(),
            Some("a.b")
        );
        for host in [
            "s3.example.com",
            "badexample.com",
            "a/b.example.com",
            "a%2fb.example.com",
            "[::1]:9878",
            "",
        ] {
            assert_eq!(domains.bucket(host), None, "{host}");
        }
    }
}
