//! The policy of a form: the conditions under which its signer allows an upload.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use s3s::post_policy::{PostPolicy, PostPolicyCondition as Condition};
use s3s::{S3Error, S3ErrorCode, S3Result, StdError};
use time::OffsetDateTime;

use super::parser::Fields;
use crate::body::checksum;
use crate::error::error_with_message;

fn denied(reason: &str) -> S3Error {
    error_with_message(
        S3ErrorCode::AccessDenied,
        format!("Invalid according to Policy: {reason}"),
    )
}

/// Whether a field needs no condition. A checksum can only make the upload fail.
fn is_exempt(name: &str) -> bool {
    ["policy", "signature", "awsaccesskeyid", "x-amz-signature"].contains(&name)
        || name.starts_with("x-ignore-")
        || checksum::of_header(name).is_some()
}

fn parse(encoded: &str) -> Result<PostPolicy, StdError> {
    let text = String::from_utf8(STANDARD.decode(encoded)?)?;
    let policy = PostPolicy::from_json(&text)?;
    // `s3s` accepts any character between the date and the time.
    let document: serde_json::Value = serde_json::from_str(&text)?;
    match document["expiration"]
        .as_str()
        .is_some_and(|it| it.contains('T'))
    {
        true => Ok(policy),
        false => Err("the expiration must have the form 2030-01-01T12:00:00Z".into()),
    }
}

/// Checks the fields against their policy, if they have one, and returns the allowed sizes of the file in bytes.
pub(super) fn check(fields: &Fields) -> S3Result<RangeInclusive<u64>> {
    let (mut least, mut most) = (0, u64::MAX);
    let Some(encoded) = fields.get("policy") else {
        return Ok(least..=most);
    };
    let policy = parse(&encoded.replace(['\r', '\n'], "")).map_err(|error| {
        error_with_message(
            S3ErrorCode::InvalidPolicyDocument,
            format!("Invalid Policy: {error}"),
        )
    })?;
    let expiration: OffsetDateTime = policy.expiration.into();
    if expiration <= OffsetDateTime::now_utc() {
        return Err(denied("Policy expired"));
    }
    let sent = |name: &str| fields.get(name).map_or("", String::as_str);
    let mut covered = Vec::new();
    for condition in policy.conditions {
        let (holds, field) = match condition {
            Condition::ContentLengthRange { min, max } => {
                (least, most) = (min.max(least), max.min(most));
                continue;
            }
            Condition::Eq { field, value } => (sent(&field) == value, field),
            // Browsers obey the last type of a list.
            Condition::StartsWith { field, prefix } if field == "content-type" => (
                sent(&field)
                    .split(',')
                    .all(|it| it.trim().starts_with(&prefix)),
                field,
            ),
            Condition::StartsWith { field, prefix } => (sent(&field).starts_with(&prefix), field),
        };
        if !holds {
            return Err(denied(&format!("the field {field} fails its condition")));
        }
        covered.push(field);
    }
    match fields
        .keys()
        .find(|name| !is_exempt(name) && !covered.contains(*name))
    {
        Some(name) => Err(denied(&format!("the field {name} has no condition"))),
        None => Ok(least..=most),
    }
}
