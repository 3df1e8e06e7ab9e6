//! Verifies a JSON Web Token with the keys that its issuer publishes.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation, dangerous};
use ozone_telemetry::audit::shortened;
use serde_json::{Value, json};

use super::signatures;

/// Maximum size of a token in bytes.
pub const MAX_BYTES: usize = 32 << 10;
/// Assumption: the clocks of an issuer and an OM differ by less than so many seconds.
const LEEWAY_SECONDS: u64 = 60;
/// The limits of a key set.
const MAX_KEYS: usize = 64;
const MAX_KEY_BYTES: usize = 2 << 10;
/// The fields of a public key that verification needs.
const KEY_FIELDS: [&str; 10] = [
    "kty", "kid", "alg", "use", "key_ops", "n", "e", "crv", "x", "y",
];

/// The reason why a token is refused. None contains the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It cannot be parsed, or lacks a claim.
    #[error("the token is malformed: {0}")]
    Malformed(String),
    /// Its algorithm uses no public key, or is not that of its key.
    #[error(
        "the token has a wrong algorithm: it needs that of its key, one of RS*, PS*, ES256, ES384 and EdDSA"
    )]
    Algorithm,
    /// The issuer may have a new key.
    #[error("the issuer has not published the key {0:?} of the token")]
    UnknownKey(String),
    /// No key has made its signature.
    #[error("the token has a wrong signature")]
    Signature,
    /// Another issuer has made it.
    #[error("the token has a wrong issuer")]
    Issuer,
    /// It is meant for another service.
    #[error("the token has a wrong audience: request one for {0:?}")]
    Audience(Vec<String>),
    /// Its time has passed.
    #[error("the token has expired: request a new one")]
    Expired,
    /// Its time has not come.
    #[error("the token is not valid yet: compare the clocks of the issuer and the OM")]
    Early,
}

fn malformed(error: impl ToString) -> TokenError {
    TokenError::Malformed(shortened(&error.to_string()))
}

/// Returns the issuer that a token names, without any verification.
pub fn claimed_issuer(token: &str) -> Result<String, TokenError> {
    if token.len() > MAX_BYTES {
        return Err(malformed(format!("it has over {MAX_BYTES} bytes")));
    }
    let claims: Value = dangerous::insecure_decode_claims(token)
        .map_err(|_| malformed("expected a signed JSON Web Token"))?;
    let issuer = claims["iss"].as_str().map(str::to_owned);
    issuer.ok_or_else(|| malformed("it lacks the claim iss"))
}

/// Reduces a JSON Web Key Set to its public keys for signatures, in a stable form. Refuses a set without any.
pub fn public_keys(set: &Value) -> Result<String, String> {
    let listed = set["keys"].as_array();
    let listed = listed.ok_or("expected a JSON Web Key Set, with the list \"keys\"")?;
    let public_part = |key: &Value| {
        let fields = KEY_FIELDS.map(|name| Some((name, key.get(name)?.clone())));
        Value::from_iter(fields.into_iter().flatten())
    };
    let is_usable = |key: &Value| {
        serde_json::from_value::<Jwk>(key.clone()).is_ok_and(|parsed| {
            matches!(
                parsed.common.public_key_use,
                None | Some(PublicKeyUse::Signature)
            ) && DecodingKey::from_jwk(&parsed).is_ok()
                && key.to_string().len() <= MAX_KEY_BYTES
        })
    };
    let mut keys = Vec::from_iter(listed.iter().map(public_part).filter(is_usable));
    if !(1..=MAX_KEYS).contains(&keys.len()) {
        return Err(format!(
            "expected 1 to {MAX_KEYS} public keys for signatures by RSA, P-256, P-384 or Ed25519"
        ));
    }
    keys.sort_by_cached_key(Value::to_string);
    Ok(json!({ "keys": keys }).to_string())
}

/// Returns the claims of a token of `issuer` for one of `audiences`. They include a text `sub`. `keys` comes from
/// [`public_keys`].
pub fn verify(
    token: &str,
    keys: &str,
    issuer: &str,
    audiences: &[String],
) -> Result<Value, TokenError> {
    signatures::install();
    let header = jsonwebtoken::decode_header(token).map_err(|error| {
        // The library knows no name for `none`.
        match error.to_string().contains("unknown variant") {
            true => TokenError::Algorithm,
            false => malformed(error),
        }
    })?;
    if header.alg.family() == AlgorithmFamily::Hmac {
        return Err(TokenError::Algorithm);
    }
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
    validation.set_issuer(&[issuer]);
    validation.set_audience(audiences);
    (validation.validate_nbf, validation.leeway) = (true, LEEWAY_SECONDS);

    let set: JwkSet = serde_json::from_str(keys).map_err(malformed)?;
    let is_named = |key: &&Jwk| header.kid.is_none() || key.common.key_id == header.kid;
    let mut refusal = TokenError::UnknownKey(shortened(header.kid.as_deref().unwrap_or_default()));
    for jwk in set.keys.iter().filter(is_named) {
        let key = DecodingKey::from_jwk(jwk).map_err(malformed)?;
        let declared = jwk.common.key_algorithm;
        if key.family() != header.alg.family() || declared.is_some_and(|it| it != header.alg.into())
        {
            refusal = TokenError::Algorithm;
            continue;
        }
        let error = match jsonwebtoken::decode::<Value>(token, &key, &validation) {
            Ok(decoded) => return check_rest(decoded.claims),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::InvalidSignature => refusal = TokenError::Signature,
            ErrorKind::InvalidIssuer => return Err(TokenError::Issuer),
            ErrorKind::InvalidAudience => return Err(TokenError::Audience(audiences.to_vec())),
            ErrorKind::ExpiredSignature => return Err(TokenError::Expired),
            ErrorKind::ImmatureSignature => return Err(TokenError::Early),
            _ => return Err(malformed(error)),
        }
    }
    Err(refusal)
}

/// The checks that the library lacks.
fn check_rest(claims: Value) -> Result<Value, TokenError> {
    let latest = jsonwebtoken::get_current_timestamp() + LEEWAY_SECONDS;
    if claims["iat"].as_f64().is_some_and(|it| it > latest as f64) {
        return Err(TokenError::Early);
    }
    match claims["sub"].as_str().map(str::len) {
        Some(1..=255) => Ok(claims),
        _ => Err(malformed("the claim sub must have 1 to 255 bytes")),
    }
}
