//! Signature Version 2 in the Authorization header. `s3s` refuses two forms that clients send:
//!
//! - s3cmd and others write the date as in RFC 2822, also in `x-amz-date`.
//! - boto3 signs `/BUCKET/` for a request to `/BUCKET`.
//!
//! The signature covers both, so this module verifies it, and then signs the form that `s3s` accepts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use http::HeaderValue;
use http::header::{AUTHORIZATION, DATE};
use http::request::Parts;
use s3s::auth::S3Auth;
use s3s::{S3Error, S3Result, s3_error};
use s3s_sigv2::{AuthorizationV2, Mode, calculate_signature, create_string_to_sign};
use sha1::Sha1;

use crate::auth::signature::amz_date;
use crate::http::uri::parameters;

/// Takes a request with a path-style URI that has passed `preflight`. Other signatures stay as they are.
pub(crate) async fn normalize(request: &mut Parts, secrets: &impl S3Auth) -> S3Result<()> {
    let header = request.headers.get(AUTHORIZATION);
    let header = header.and_then(|it| str::from_utf8(it.as_bytes()).ok());
    let Some(sent) = header.and_then(|it| AuthorizationV2::parse(it).ok()) else {
        return Ok(());
    };
    let secret = secrets.get_secret_key(sent.access_key).await?;
    let signature = STANDARD.decode(sent.signature).unwrap_or_default();
    let is_signed = |path: &str| {
        Hmac::<Sha1>::new_from_slice(secret.expose().as_bytes()).is_ok_and(|mac| {
            let mac = mac.chain_update(string_to_sign(request, path));
            mac.verify_slice(&signature).is_ok()
        })
    };
    let path = request.uri.path();
    let is_bucket = path
        .strip_prefix('/')
        .is_some_and(|name| !name.is_empty() && !name.contains('/'));
    if !(is_signed(path) || (is_bucket && is_signed(&format!("{path}/")))) {
        return Err(s3_error!(SignatureDoesNotMatch));
    }

    let access_key = sent.access_key.to_owned();
    let headers = &mut request.headers;
    let date = headers.get("x-amz-date").or(headers.get(DATE));
    if let Some(date) = date.and_then(amz_date) {
        headers.insert("x-amz-date", date);
    }
    let signature = calculate_signature(secret.expose(), &string_to_sign(request, path));
    let header = HeaderValue::try_from(format!("AWS {access_key}:{signature}"));
    request
        .headers
        .insert(AUTHORIZATION, header.map_err(S3Error::internal_error)?);
    Ok(())
}

/// Leaves out headers that are not UTF-8: `s3s` refuses those of `x-amz-*`.
fn string_to_sign(request: &Parts, path: &str) -> String {
    let mut query = parameters(request.uri.query().unwrap_or_default());
    query.sort();
    let headers: Vec<_> = request
        .headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), str::from_utf8(value.as_bytes()).ok()?)))
        .collect();
    let method = request.method.as_str();
    create_string_to_sign(Mode::HeaderAuth, method, path, Some(&query), &headers, None)
}

#[cfg(test)]
mod tests {
    use s3s::auth::SimpleAuth;

    use super::*;

    const SENT: &str = "Fri, 08 Jan 2027 10:00:00 +0000";

    fn authorization(date: &str, path: &str) -> String {
        let text = format!("HEAD\n\n\n\nx-amz-date:{date}\n{path}");
        format!("AWS bilbo:{}", calculate_signature("secret", &text))
    }

    async fn normalized(path: &str, signed: &str) -> Option<HeaderValue> {
        let request = http::Request::head(path)
            .header("x-amz-date", SENT)
            .header(AUTHORIZATION, authorization(SENT, signed));
        let mut request = request.body(()).unwrap().into_parts().0;
        let secrets = SimpleAuth::from_single("bilbo", "secret");
        normalize(&mut request, &secrets).await.ok()?;
        request.headers.remove(AUTHORIZATION)
    }

    #[tokio::test]
    async fn only_a_valid_signature_is_renewed() {
        for (path, signed) in [("/b", "/b"), ("/b", "/b/"), ("/b/k", "/b/k")] {
            let renewed = normalized(path, signed).await.unwrap();
            assert_eq!(renewed, authorization("20270108T100000Z", path));
        }
        for (path, signed) in [("/b", "/c"), ("/b/k", "/b/k/"), ("/", "//")] {
            assert_eq!(normalized(path, signed).await, None, "{path}");
        }
    }
}
