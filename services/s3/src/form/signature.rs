//! The signature of a form's policy, in Version 4 or 2.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use s3s::auth::{Credentials, S3Auth};
use s3s::{S3Error, S3Result, s3_error};
use sha1::Sha1;
use sha2::Sha256;

use super::parser::Fields;
use crate::auth::signature::{ALGORITHM, SCOPE_END};

/// The fields of both versions.
pub(super) const FIELDS: [&str; 6] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-signature",
    "awsaccesskeyid",
    "signature",
];

fn mac<M: KeyInit + Mac>(key: &[u8], text: &str) -> S3Result<M> {
    let mut mac = M::new_from_slice(key).map_err(S3Error::internal_error)?;
    Mac::update(&mut mac, text.as_bytes());
    Ok(mac)
}

/// Returns the signer, or `None` for a form without any field of a signature. Only the policy limits its lifetime.
pub(super) async fn verify(
    fields: &Fields,
    secrets: &impl S3Auth,
) -> S3Result<Option<Credentials>> {
    if !FIELDS.iter().any(|name| fields.contains_key(*name)) {
        return Ok(None);
    }
    let field = |name| super::required(fields, name);
    let policy = field("policy")?;
    let (id, secret_key, verdict) = if let Some(id) = fields.get("awsaccesskeyid") {
        let signature = STANDARD.decode(field("signature")?).unwrap_or_default();
        let secret = secrets.get_secret_key(id).await?;
        let verdict =
            mac::<Hmac<Sha1>>(secret.expose().as_bytes(), policy)?.verify_slice(&signature);
        (id.as_str(), secret, verdict)
    } else {
        let signature = hex::decode(field("x-amz-signature")?).unwrap_or_default();
        let scope = field("x-amz-credential")?
            .strip_suffix(SCOPE_END)
            .unwrap_or_default();
        let scope: Vec<_> = scope.rsplitn(3, '/').collect();
        let (ALGORITHM, &[region, day, id]) = (field("x-amz-algorithm")?, scope.as_slice()) else {
            return Err(s3_error!(
                InvalidArgument,
                "Sign with {} and the credential ID/DAY/REGION{}",
                ALGORITHM,
                SCOPE_END
            ));
        };
        let secret = secrets.get_secret_key(id).await?;
        let mut key = format!("AWS4{}", secret.expose()).into_bytes();
        for step in [day, region, "s3", "aws4_request"] {
            key = mac::<Hmac<Sha256>>(&key, step)?
                .finalize()
                .into_bytes()
                .to_vec();
        }
        (
            id,
            secret,
            mac::<Hmac<Sha256>>(&key, policy)?.verify_slice(&signature),
        )
    };
    verdict.map_err(|_| s3_error!(SignatureDoesNotMatch))?;
    Ok(Some(Credentials {
        access_key: id.to_owned(),
        secret_key,
    }))
}
