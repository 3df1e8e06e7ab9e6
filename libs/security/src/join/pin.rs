//! TLS for a host that knows only the public key of the root CA.

use std::sync::Arc;

use ozone_rpc::channel::ClientIdentity;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime, alg_id};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::asn1_rs::{Any, FromDer};

use crate::chain::parse;
use crate::credentials::CredentialError;
use crate::tls::{ALPN, provider};

/// The DER headers of the two parts of a P-256 public key: a sequence of 19 bytes, and a string of 65 whole bytes.
const ALGORITHM_HEADER: &[u8] = &[0x30, 19];
const KEY_HEADER: &[u8] = &[0x03, 66, 0];

/// Returns an identity without a certificate, which accepts the servers under `root_key` by any name. The caller must
/// check their role.
pub(super) fn pinned(root_key: &[u8]) -> Result<ClientIdentity, CredentialError> {
    let verifier = Pinned {
        key_info: [
            ALGORITHM_HEADER,
            &alg_id::ECDSA_P256[..],
            KEY_HEADER,
            root_key,
        ]
        .concat(),
        algorithms: provider().signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| CredentialError::crypto("set up TLS client", error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(ClientIdentity::Tls(Arc::new(config).into()))
}

#[derive(Debug)]
struct Pinned {
    key_info: Vec<u8>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Pinned {
    /// Returns the pinned key under the name of the issuer of `authority`: a token has no room for the root's name.
    fn anchor(&self, authority: &CertificateDer<'_>) -> Option<TrustAnchor<'static>> {
        let authority = parse(authority).ok()?;
        let (_, name) = Any::from_der(authority.issuer().as_raw()).ok()?;
        Some(TrustAnchor {
            subject: name.data.to_vec().into(),
            subject_public_key_info: self.key_info.clone().into(),
            name_constraints: None,
        })
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        authorities: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = RootCertStore {
            roots: authorities
                .iter()
                .filter_map(|it| self.anchor(it))
                .collect(),
        };
        let own = ParsedCertificate::try_from(own)?;
        verify_server_cert_signed_by_trust_anchor(
            &own,
            &roots,
            authorities,
            now,
            self.algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
