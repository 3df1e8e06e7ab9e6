//! The mechanism DIGEST-MD5 (RFC 2831), by which a Hadoop client proves that it has the password of a token. The user
//! name and the password of the mechanism are the token's identifier and password in Base64.

mod layer;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use ozone_common::rng::Rng;
use subtle::ConstantTimeEq;

use self::layer::Layer;
use super::{MAX_BUFFER, Qop, SaslError, SecurityLayer, max_plaintext};

/// The realm and the server name that Hadoop uses for tokens.
pub const REALM: &str = "default";
/// The only offered cipher. The others of the RFC have short keys or 64-bit blocks.
const CIPHER: &str = "rc4";
/// Each nonce serves one authentication.
const NONCE_COUNT: &str = "00000001";
/// The RFC's limit on a response, in bytes.
const MAX_RESPONSE: usize = 4096;

fn qop_name(qop: Qop) -> &'static str {
    match qop {
        Qop::Authentication => "auth",
        Qop::Integrity => "auth-int",
        Qop::Privacy => "auth-conf",
    }
}

/// Hashes `parts`, separated by colons.
fn hash(parts: &[&[u8]]) -> [u8; 16] {
    Md5::digest(parts.join(&b':')).into()
}

/// The server's first message.
pub struct Challenge {
    nonce: String,
    offered: Vec<Qop>,
}

/// The outcome of a successful exchange.
pub struct Verified {
    /// The last message, which authenticates the server.
    pub proof: Vec<u8>,
    /// `None` for [`Qop::Authentication`].
    pub layer: Option<Box<dyn SecurityLayer>>,
}

impl Challenge {
    /// Draws a nonce.
    pub fn new(rng: &dyn Rng, offered: &[Qop]) -> Self {
        let mut nonce = [0; 30];
        rng.fill(&mut nonce);
        Self {
            nonce: STANDARD.encode(nonce),
            offered: offered.to_vec(),
        }
    }

    /// Returns the message for the client.
    pub fn encode(&self) -> Vec<u8> {
        let levels: Vec<_> = self.offered.iter().copied().map(qop_name).collect();
        let (nonce, levels) = (&self.nonce, levels.join(","));
        format!(r#"realm="{REALM}",nonce="{nonce}",qop="{levels}",charset=utf-8,cipher="{CIPHER}",algorithm=md5-sess"#).into_bytes()
    }

    /// Checks that the sender of `response` has seen this challenge, and knows the token's `password`.
    pub fn verify(self, response: &Response<'_>, password: &[u8]) -> Result<Verified, SaslError> {
        self.verify_text(response, &STANDARD.encode(password))
    }

    fn verify_text(self, response: &Response<'_>, password: &str) -> Result<Verified, SaslError> {
        let level = response.get("qop").unwrap_or("auth");
        let qop = self
            .offered
            .iter()
            .copied()
            .find(|qop| qop_name(*qop) == level);
        let qop = qop.ok_or(SaslError::Protection)?;
        if qop == Qop::Privacy && response.get("cipher")? != CIPHER {
            return Err(SaslError::Invalid("cipher"));
        }
        let (nonce, cnonce) = (self.nonce.as_str(), response.get("cnonce")?);
        let secret =
            hash(&[response.get("username")?, response.get("realm")?, password].map(str::as_bytes));
        let session_key = hash(&[&secret[..], nonce.as_bytes(), cnonce.as_bytes()]);
        let mut target = response.get("digest-uri")?.to_owned();
        if qop != Qop::Authentication {
            target.push_str(":00000000000000000000000000000000");
        }
        let digest = |method: &str| {
            let [key, request] =
                [session_key, hash(&[method.as_bytes(), target.as_bytes()])].map(hex::encode);
            hex::encode(hash(
                &[
                    key.as_str(),
                    nonce,
                    NONCE_COUNT,
                    cnonce,
                    level,
                    request.as_str(),
                ]
                .map(str::as_bytes),
            ))
        };
        if !bool::from(
            digest("AUTHENTICATE")
                .as_bytes()
                .ct_eq(response.get("response")?.as_bytes()),
        ) {
            return Err(SaslError::Password);
        }
        let buffer = response
            .get("maxbuf")
            .map_or(Ok(MAX_BUFFER), str::parse::<u32>);
        let buffer = buffer.map_err(|_| SaslError::Invalid("maxbuf"))?;
        let layer: Option<Box<dyn SecurityLayer>> = match qop {
            Qop::Authentication => None,
            Qop::Integrity | Qop::Privacy => Some(Box::new(Layer::new(
                &session_key,
                qop,
                max_plaintext(buffer)?,
            )?)),
        };
        Ok(Verified {
            proof: format!("rspauth={}", digest("")).into_bytes(),
            layer,
        })
    }
}

/// The directives of the client's message.
pub struct Response<'a>(HashMap<&'a str, &'a str>);

impl<'a> Response<'a> {
    /// Parses a list of `name=value`. Hadoop's values are Base64 or fixed words, so they have no commas or escapes.
    pub fn parse(message: &'a [u8]) -> Result<Self, SaslError> {
        let text = std::str::from_utf8(message)
            .ok()
            .filter(|text| text.len() <= MAX_RESPONSE);
        let mut directives = HashMap::new();
        for directive in text.ok_or(SaslError::Invalid("response"))?.split(',') {
            let (name, value) = directive
                .split_once('=')
                .ok_or(SaslError::Invalid("directive"))?;
            if directives
                .insert(name.trim(), value.trim().trim_matches('"'))
                .is_some()
            {
                return Err(SaslError::Invalid("directive"));
            }
        }
        Ok(Self(directives))
    }

    /// Returns the identifier of the token that the client claims to have.
    pub fn identifier(&self) -> Result<Vec<u8>, SaslError> {
        STANDARD
            .decode(self.get("username")?)
            .map_err(|_| SaslError::Invalid("username"))
    }

    fn get(&self, name: &'static str) -> Result<&'a str, SaslError> {
        self.0.get(name).copied().ok_or(SaslError::Invalid(name))
    }
}
