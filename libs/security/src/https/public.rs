//! The site's own certificate for the public names.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use ozone_config::{Config, public};
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::HttpsError;
use super::certificate::{Files, WatchedCertificate, malformed, read};
use crate::chain::parse;
use crate::credentials::{CredentialError, block_pem, to_pem};
use crate::settings::file;

/// Configuration key of a file from [`public_bundle`].
pub const PUBLIC_FILE: &str = "ozone.host.public.certificate.file";

/// Returns a chain and its key as one PEM text. Fails unless they fit, and the certificate is valid now for all `hosts`.
/// Blocking.
pub fn public_bundle(
    chain: &Path,
    key: &Path,
    hosts: &BTreeSet<String>,
) -> Result<String, CredentialError> {
    let files = Files {
        chain: chain.to_owned(),
        key: key.to_owned(),
    };
    let loaded = files.load_blocking()?;
    let own = loaded.end_entity_cert().map_err(|e| malformed(chain, e))?;
    let validity = parse(own)?.validity().clone();
    if !validity.is_valid() {
        let (from, to) = (validity.not_before, validity.not_after);
        return Err(malformed(
            chain,
            format!("it is valid only from {from} to {to}"),
        ));
    }
    let parsed = ParsedCertificate::try_from(own).map_err(|e| malformed(chain, e))?;
    for host in hosts {
        let name = ServerName::try_from(host.as_str());
        if !name.is_ok_and(|name| verify_server_name(&parsed, &name).is_ok()) {
            return Err(malformed(chain, format!("it is not valid for {host}")));
        }
    }
    let key = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|e| malformed(key, e))?;
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let certificates: String = loaded.cert.iter().map(to_pem).collect();
    Ok(certificates + &block_pem(label, key.secret_der()))
}

/// Selects a certificate by the name that the client asks for (SNI).
#[derive(Debug)]
pub(super) struct ByName {
    own: Arc<WatchedCertificate>,
    public: Arc<WatchedCertificate>,
    public_hosts: BTreeSet<String>,
    /// It may lie below a public name.
    own_host: String,
}

impl ByName {
    /// Returns only `own` unless the host has a public certificate.
    pub(super) async fn around(
        own: Arc<WatchedCertificate>,
        config: &Config,
    ) -> Result<Arc<dyn ResolvesServerCert>, HttpsError> {
        let Some(chain) = file(config, PUBLIC_FILE) else {
            return Ok(own);
        };
        let key = chain.clone();
        let public = WatchedCertificate::start(Files { chain, key }).await;
        Ok(Arc::new(Self {
            own,
            public: public.map_err(HttpsError::Unusable)?,
            public_hosts: public::hosts(config)?,
            own_host: config.get_str("ozone.host.address")?.to_ascii_lowercase(),
        }))
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_wanted = |host: &String| match hello.server_name() {
            Some(name) => name.strip_suffix(host.as_str()).is_some_and(|bucket| {
                bucket.is_empty() || (bucket.ends_with('.') && name != self.own_host)
            }),
            // A client sends no name for an IP address.
            None => host.parse::<IpAddr>().is_ok(),
        };
        match self.public_hosts.iter().any(is_wanted) {
            true => self.public.resolve(hello),
            false => self.own.resolve(hello),
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::{Clock, SystemClock};

    use super::*;
    use crate::ca::tests::{Cluster, grant};
    use crate::identity::Role;

    #[test]
    fn a_public_certificate_needs_its_key_all_names_and_time_left() {
        let (dir, now_ms) = (tempfile::tempdir().unwrap(), SystemClock::new().wall_ms());
        let [good, expired] = [now_ms, now_ms / 2].map(|at_ms| {
            let (grant, file) = (
                grant(Role::Gateway, 3, at_ms),
                dir.path().join(at_ms.to_string()),
            );
            let issued = Cluster::new(at_ms)
                .sub
                .issue(&grant, &["*.example.com".to_owned()]);
            issued.unwrap().save_bundle(&file).unwrap();
            file
        });
        public_bundle(&good, &good, &["s3.example.com".to_owned()].into()).unwrap();
        // SEC 1: the version, the private number, and the curve P-521.
        let der = [
            &b"\x30\x50\x02\x01\x01\x04\x42"[..],
            &[1; 66],
            b"\xa0\x07\x06\x05\x2b\x81\x04\x00\x23",
        ];
        let p521 = dir.path().join("p521");
        std::fs::write(&p521, block_pem("EC PRIVATE KEY", &der.concat())).unwrap();
        for (chain, key, host, reason) in [
            (&good, &p521, "s3.example.com", "P-256 or P-384"),
            (&good, &good, "example.com", "not valid for example.com"),
            (&good, &expired, "s3.example.com", "does not fit"),
            (&expired, &expired, "s3.example.com", "valid only from"),
        ] {
            let error = public_bundle(chain, key, &[host.to_owned()].into()).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
