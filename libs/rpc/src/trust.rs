//! Reports TLS failures at once and with their cause, instead of as repeated connection errors.

use std::error::Error;
use std::io;

use ozone_common::net::BoxStream;
use rustls::CertificateError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Status;

/// The message that a TLS listener sends to a plaintext HTTP/2 client.
const TLS_REQUIRED: &str =
    "this server speaks TLS only: set ozone.security.enabled=true on this side as well";
/// The message for another user of the host.
pub(crate) const OWN_USER_ONLY: &str = "this cluster admits only root and the user that has started it: use its mount or S3, or start the servers with ozone.security.allow.other.users=true, or `ozone up` with --allow-other-users";
/// The HTTP/2 error code sent with these messages.
const INADEQUATE_SECURITY: u32 = 0xc;

/// The server was reachable, but the TLS handshake failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot establish TLS with {address}: {reason}")]
pub struct TrustError {
    pub address: String,
    /// The cause, including which side rejected the other.
    pub reason: String,
}

impl TrustError {
    /// Wraps a TLS error from the handshake with `address`. Returns other I/O errors unchanged.
    pub(crate) fn of_handshake(address: &str, error: io::Error) -> io::Error {
        let tls = error
            .get_ref()
            .and_then(|e| e.downcast_ref::<rustls::Error>());
        let Some(tls) = tls else {
            return error;
        };
        let what = match tls {
            // A bad signature means a different root certificate with the same name.
            rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => "its certificate does not chain to the root certificate that this side trusts",
            rustls::Error::InvalidCertificate(_) => "its certificate is not accepted",
            rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRevoked) => {
                "this side's certificate is revoked: ask an administrator for a new one"
            }
            rustls::Error::AlertReceived(_) => "it does not accept this side's certificate",
            rustls::Error::InvalidMessage(_) => {
                "it does not speak TLS: security is on here (ozone.security.enabled) and not there"
            }
            _ => "TLS failed",
        };
        let reason = format!("{what} ({tls})");
        let address = address.to_owned();
        io::Error::new(error.kind(), Self { address, reason })
    }

    /// Finds a trust error in the source chain of `status`.
    pub fn of_status(status: &Status) -> Option<&Self> {
        let mut cause = status.source();
        while let Some(error) = cause {
            let inner = error
                .downcast_ref::<io::Error>()
                .and_then(io::Error::get_ref);
            let inner: Option<&Self> = inner.and_then(|inner| inner.downcast_ref());
            if inner.is_some() {
                return inner;
            }
            cause = error.source();
        }
        None
    }
}

/// Returns whether the call failed because of a TLS mismatch or its user, which a retry cannot fix.
pub(crate) fn is_refused(status: &Status) -> bool {
    TrustError::of_status(status).is_some() || rejection(status).is_some()
}

/// Returns the reason for which a listener has rejected this plaintext connection.
fn rejection(status: &Status) -> Option<&'static str> {
    let cause = root_cause(status)?;
    [TLS_REQUIRED, OWN_USER_ONLY]
        .into_iter()
        .find(|reason| cause.contains(reason))
}

/// Returns the message of the root cause of `status`.
fn root_cause(status: &Status) -> Option<String> {
    let mut last = None;
    let mut cause = status.source();
    while let Some(error) = cause {
        last = Some(error);
        cause = error.source();
    }
    last.map(ToString::to_string)
}

/// Formats a failed call, including its root cause.
pub fn describe(status: &Status) -> String {
    if let Some(trust) = TrustError::of_status(status) {
        return trust.to_string();
    }
    if let Some(reason) = rejection(status) {
        return reason.to_owned();
    }
    match root_cause(status) {
        Some(cause) if !status.message().contains(&cause) => {
            format!("{}: {cause}", status.message())
        }
        _ => status.message().to_owned(),
    }
}

/// Explains to a plaintext HTTP/2 client that it needs TLS.
pub(crate) async fn reject_plaintext(stream: BoxStream) -> io::Result<()> {
    reject(stream, &go_away(TLS_REQUIRED)).await
}

/// Encodes empty HTTP/2 settings, and a GOAWAY with `reason`.
pub(crate) fn go_away(reason: &str) -> Vec<u8> {
    let text = reason.as_bytes();
    let mut frames = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
    let length = u32::try_from(8 + text.len()).unwrap_or(8).to_be_bytes();
    frames.extend_from_slice(&length[1..]);
    frames.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    frames.extend_from_slice(&INADEQUATE_SECURITY.to_be_bytes());
    frames.extend_from_slice(text);
    frames
}

/// Sends `reply`. Then waits for the client to disconnect, so that a connection reset does not discard it.
pub(crate) async fn reject(mut stream: BoxStream, reply: &[u8]) -> io::Result<()> {
    stream.write_all(reply).await?;
    stream.shutdown().await?;
    let mut rest = [0; 1024];
    while stream.read(&mut rest).await? > 0 {}
    Ok(())
}
