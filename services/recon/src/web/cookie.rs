//! The session cookie: `ACCESS_ID.SESSION.SIGNATURE.SIGNATURE`. Each Recon can verify it, and it contains no secret.
//!
//! The key's secret makes the first signature. Its digest makes the second, which a Recon checks with its
//! [key cache](super::key_cache) while no OM leads. A reader of that cache can thus forge only the view of the diagnosis.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

use super::key_cache::digest;
use super::session::Key;
use super::visitor::{equal, sign};
use crate::api::Result;

const PURPOSE: &str = "ozone session 1\n";
const TOKEN_PURPOSE: &str = "ozone session token 1\n";
/// A session's id is the time of its sign-in in ms since the epoch, followed by so many random bits.
const RANDOM_BITS: u32 = 20;

/// The content of a cookie. Parsing does not verify it.
pub(super) struct SignedCookie<'a> {
    pub(super) access_key: String,
    pub(super) session: u64,
    payload: &'a str,
    by_secret: &'a str,
    by_digest: &'a str,
}

/// Returns the cookie of a new session.
pub(super) fn issue(key: &Key, now_ms: u64) -> Result<String> {
    let random = Uuid::new_v4().as_u64_pair().0 >> (u64::BITS - RANDOM_BITS);
    let session = (now_ms << RANDOM_BITS) | random;
    let payload = format!("{}.{session}", URL_SAFE_NO_PAD.encode(&key.access_key));
    let by_secret = sign(&key.secret, PURPOSE, &payload)?;
    let by_digest = sign(&digest(&key.access_key, &key.secret), PURPOSE, &payload)?;
    Ok(format!("{payload}.{by_secret}.{by_digest}"))
}

/// Returns the token that each change must repeat. Scripts see it, so it must not reveal the cookie.
pub(super) fn csrf_token(cookie: &str) -> Result<String> {
    sign(cookie, TOKEN_PURPOSE, "")
}

impl<'a> SignedCookie<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (rest, by_digest) = text.rsplit_once('.')?;
        let (payload, by_secret) = rest.rsplit_once('.')?;
        let (access_key, session) = payload.split_once('.')?;
        Some(Self {
            access_key: String::from_utf8(URL_SAFE_NO_PAD.decode(access_key).ok()?).ok()?,
            session: session.parse().ok()?,
            payload,
            by_secret,
            by_digest,
        })
    }

    /// A sign-in far in the future counts as old, so that a wrong clock makes no lasting session.
    pub(super) fn age(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.abs_diff(self.session >> RANDOM_BITS))
    }

    pub(super) fn fits_secret(&self, secret: &str) -> bool {
        self.fits(secret, self.by_secret) && self.fits_digest(&digest(&self.access_key, secret))
    }

    pub(super) fn fits_digest(&self, digest: &str) -> bool {
        self.fits(digest, self.by_digest)
    }

    fn fits(&self, key: &str, signature: &str) -> bool {
        sign(key, PURPOSE, self.payload).is_ok_and(|own| equal(&own, signature))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_fits_only_unchanged_and_a_digest_forges_no_full_session() {
        let key = Key {
            access_key: "ann@example.org".to_owned(),
            secret: "the secret".to_owned(),
        };
        let fits =
            |text: &str| SignedCookie::parse(text).is_some_and(|it| it.fits_secret(&key.secret));
        let text = issue(&key, 5000).unwrap();
        assert!(fits(&text));
        for at in 0..text.len() {
            let mut changed = text.clone();
            changed.replace_range(at..=at, if &text[at..=at] == "1" { "2" } else { "1" });
            assert!(!fits(&changed), "{changed}");
        }
        let cookie = SignedCookie::parse(&text).unwrap();
        assert_eq!(cookie.age(7000), Duration::from_secs(2));
        assert!(!fits(&text.replace(cookie.by_secret, cookie.by_digest)));
    }
}
