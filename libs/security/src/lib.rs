//! Authentication and authorization: block tokens, certificates and mutual TLS.
//!
//! - [`secret_keys`]: the symmetric signing keys that SCM generates and distributes.
//! - [`token`]: block tokens, which authorize a client at a datanode.
//! - [`ca`]: the certificate authority of a cluster.
//! - [`credentials`]: private keys and certificates on disk; [`chain`]: chain verification.
//! - [`identity`]: certificate subjects; [`guard`]: authorization of callers by role.
//! - [`live`]: credentials that can be renewed at runtime; [`tls`]: TLS configuration.
//! - [`enrol`]: certificate enrolment and renewal; [`signer`]: the client of SCM's CA.
//! - [`client_file`]: renewal for clients; [`trust`]: revocations and retired roots; [`summary`], [`oids`]: their fields.
//! - [`join`]: tokens for new hosts; [`subtree`]: the limit of a mount; [`data_keys`]: encryption of stored secrets.
//! - [`kerberos`]: the GSS-API exchange; [`login`]: a client certificate for a Kerberos ticket.
//! - For Hadoop clients: [`sasl`] mechanisms, [`delegation`] tokens, [`proxy_users`] and listed [`networks`].
//! - [`https`]: TLS for the gateways and the console.
//! - [`kms`]: the client of a Hadoop KMS; [`oidc`]: tokens of OpenID Connect; [`web_client`]: HTTP for both.
//! - [`settings`]: the security configuration.

pub mod ca;
pub mod chain;
pub mod client_file;
pub mod credentials;
pub mod data_keys;
pub mod delegation;
pub mod enrol;
mod envelope;
pub mod guard;
pub mod hosts;
pub mod https;
pub mod identity;
pub mod join;
pub mod kerberos;
pub mod kms;
pub mod live;
pub mod login;
pub mod networks;
pub mod oidc;
pub mod oids;
pub mod origin;
pub mod proxy_users;
pub mod sasl;
pub mod secret_keys;
pub mod settings;
pub mod signer;
pub mod subtree;
pub mod summary;
pub mod tls;
pub mod token;
pub mod trust;
pub mod web_client;
pub mod webhook;

/// Returns the SHA-256 digest of `bytes`.
pub fn digest(bytes: &[u8]) -> Vec<u8> {
    <sha2::Sha256 as sha2::Digest>::digest(bytes).to_vec()
}
