//! The cookie that follows a Kerberos login. Without it, a client would be challenged again in the second step of an
//! upload, when it has already consumed its data. Only the process that has issued a cookie accepts it.

use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, header};
use ozone_common::rng::Rng;
use sha2::Sha256;

const NAME: &str = "hadoop.auth=";

pub(super) struct Cookies(Hmac<Sha256>);

impl Cookies {
    pub(super) fn new(rng: &dyn Rng) -> Self {
        let mut key = [0_u8; 64];
        rng.fill(&mut key);
        Self(Hmac::<Sha256>::new(&key.into()))
    }

    /// Returns the value of `Set-Cookie`, with the fields that Hadoop's clients expect.
    pub(super) fn issue(&self, user: &str, expires_ms: u64) -> String {
        let fields = [("u", user), ("p", user), ("t", "kerberos")];
        let fields = format!(
            "{}&e={expires_ms}",
            serde_urlencoded::to_string(fields).unwrap_or_default()
        );
        let signature = hex::encode(self.0.clone().chain_update(&fields).finalize().into_bytes());
        format!("{NAME}\"{fields}&s={signature}\"; Path=/; HttpOnly; SameSite=Strict")
    }

    /// Returns the user of a valid cookie.
    pub(super) fn user(&self, headers: &HeaderMap, now_ms: u64) -> Option<String> {
        let mut cookies = headers.get(header::COOKIE)?.to_str().ok()?.split(';');
        let value = cookies.find_map(|cookie| cookie.trim().strip_prefix(NAME))?;
        let (fields, signature) = value.trim_matches('"').rsplit_once("&s=")?;
        self.0
            .clone()
            .chain_update(fields)
            .verify_slice(&hex::decode(signature).ok()?)
            .ok()?;
        let mut fields: Vec<(String, String)> = serde_urlencoded::from_str(fields).ok()?;
        let expires_ms: u64 = fields.pop()?.1.parse().ok()?;
        let (_, user) = fields.into_iter().next()?;
        (now_ms < expires_ms).then_some(user)
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::rng::OsRng;

    use super::*;

    #[test]
    fn a_cookie_holds_only_unchanged_in_time_and_at_its_issuer() {
        let cookies = Cookies::new(&OsRng);
        let issued = cookies.issue("ann&e=99", 10);
        let sent = |text: &str| HeaderMap::from_iter([(header::COOKIE, text.parse().unwrap())]);
        assert_eq!(cookies.user(&sent(&issued), 9).unwrap(), "ann&e=99");
        assert_eq!(cookies.user(&sent(&issued), 10), None);
        assert_eq!(cookies.user(&sent(&issued.replace("ann", "root")), 9), None);
        assert_eq!(Cookies::new(&OsRng).user(&sent(&issued), 9), None);
    }
}
