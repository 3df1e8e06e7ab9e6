//! The server side of the SASL mechanisms of Hadoop RPC (RFC 4422). The caller transports the messages.

pub mod digest_md5;
pub mod gssapi;

use ozone_config::{Config, ConfigError};

use crate::kerberos::KerberosError;

const PROTECTION: &str = "hadoop.rpc.protection";
/// The size of wrapped messages that this side announces, and the default for the peer, in bytes.
const MAX_BUFFER: u32 = 64 << 10;
/// Upper bound on the bytes that wrapping adds to a message.
const WRAP_OVERHEAD: u32 = 128;
/// A smaller buffer of the peer would multiply the cost of each reply.
const MIN_BUFFER: u32 = 1024;

/// The quality of protection of a connection. The numbers are the bits of RFC 4752.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Qop {
    /// Messages after the handshake are not protected.
    Authentication = 1,
    /// Messages are signed.
    Integrity = 2,
    /// Messages are signed and encrypted.
    Privacy = 4,
}

impl Qop {
    /// Returns the levels among which a client may choose.
    pub fn offered(config: &Config) -> Result<Vec<Self>, ConfigError> {
        let parse = |name: &str| match name.trim().to_ascii_lowercase().as_str() {
            "authentication" => Ok(Self::Authentication),
            "integrity" => Ok(Self::Integrity),
            "privacy" => Ok(Self::Privacy),
            _ => Err(config.bad(
                PROTECTION,
                name,
                "a list of authentication, integrity and privacy",
            )),
        };
        config.get_str(PROTECTION)?.split(',').map(parse).collect()
    }
}

/// A handshake or a wrapped message is refused. The connection must end.
#[derive(Debug, thiserror::Error)]
pub enum SaslError {
    /// The named part of a message is missing or invalid.
    #[error("invalid SASL message: bad {0}")]
    Invalid(&'static str),
    /// The client has chosen a level that was not offered.
    #[error(
        "the server does not offer this level of protection: set {PROTECTION} as on the server"
    )]
    Protection,
    /// The client does not know the password.
    #[error("the password of the token is wrong")]
    Password,
    /// GSS-API has failed.
    #[error(transparent)]
    Kerberos(#[from] KerberosError),
}

/// Protects the messages of an authenticated connection. Messages must pass in their order on the wire.
pub trait SecurityLayer: Send {
    /// Signs an outgoing message, and encrypts it under [`Qop::Privacy`].
    fn seal(&mut self, message: &[u8]) -> Result<Vec<u8>, SaslError>;

    /// Returns the content of an incoming message. Fails if it was changed, repeated or reordered.
    fn open(&mut self, message: &[u8]) -> Result<Vec<u8>, SaslError>;

    /// Returns the largest input of [`seal`](Self::seal) that the peer accepts, in bytes.
    fn max_plaintext(&self) -> usize;
}

fn max_plaintext(peer_buffer: u32) -> Result<usize, SaslError> {
    if peer_buffer < MIN_BUFFER {
        return Err(SaslError::Invalid("buffer size"));
    }
    Ok((peer_buffer.min(MAX_BUFFER) - WRAP_OVERHEAD) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_no_token_crosses_the_network_in_clear_text() {
        assert_eq!(Qop::offered(&Config::default()).unwrap(), [Qop::Privacy]);
    }
}
