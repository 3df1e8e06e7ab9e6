//! Rejects requests for unsupported features instead of ignoring them
//! silently.

use http::request::Parts;
use s3s::{S3ErrorCode, S3Result};

use crate::body::checksum::{self, PREFIX as CHECKSUM_PREFIX};
use crate::error::error_with_message;
use crate::http::uri::parameters;

/// Header name prefixes, each with the unsupported feature that it requests.
const UNSUPPORTED: [(&str, &str); 5] = [
    (
        "x-amz-server-side-encryption-context",
        "an encryption context",
    ),
    ("x-amz-website-redirect-location", "website redirection"),
    ("x-amz-write-offset-bytes", "writing at an offset"),
    ("x-amz-rename-source", "renaming an object"),
    ("x-amz-if-match-", "a condition on size or time"),
];

/// Rejects unsupported headers. Also checks the query, where presigned URLs carry their headers.
pub(crate) fn check(request: &Parts) -> S3Result<()> {
    for (name, value) in &request.headers {
        check_header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?;
    }
    for (name, value) in parameters(request.uri.query().unwrap_or_default()) {
        check_header(&name.to_ascii_lowercase(), &value)?;
    }
    Ok(())
}

fn check_header(name: &str, value: &str) -> S3Result<()> {
    let Some(feature) = unsupported_feature(name, value) else {
        return Ok(());
    };
    let message = format!("{feature} is not implemented: {name}");
    Err(error_with_message(S3ErrorCode::NotImplemented, message))
}

/// Describes the feature that a header requests, if the feature is unsupported.
fn unsupported_feature(name: &str, value: &str) -> Option<String> {
    if let Some((_, feature)) = UNSUPPORTED
        .iter()
        .find(|(start, _)| name.starts_with(start))
    {
        return Some((*feature).to_owned());
    }
    let value = value.trim().to_ascii_lowercase();
    match name {
        "x-amz-sdk-checksum-algorithm" | "x-amz-checksum-algorithm" => checksum(&value),
        "x-amz-trailer" => {
            let announced = value.split(',').map(str::trim);
            let mut announced = announced.filter_map(|name| name.strip_prefix(CHECKSUM_PREFIX));
            announced.find_map(checksum)
        }
        "x-amz-confirm-remove-self-bucket-access" => {
            (value != "false").then(|| "locking the owner out of the policy".to_owned())
        }
        "x-amz-checksum-type" | "x-amz-checksum-mode" => None,
        _ => name.strip_prefix(CHECKSUM_PREFIX).and_then(checksum),
    }
}

fn checksum(algorithm: &str) -> Option<String> {
    let known = algorithm.is_empty() || checksum::algorithm(algorithm).is_some();
    (!known).then(|| format!("the checksum {algorithm:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_checksum_algorithms_are_rejected() {
        for (name, value) in [
            ("x-amz-checksum-crc32", "AAAAAA=="),
            ("x-amz-checksum-crc64nvme", "x"),
            ("x-amz-checksum-mode", "ENABLED"),
            ("x-amz-checksum-type", "COMPOSITE"),
            ("x-amz-checksum-algorithm", "SHA256"),
            ("x-amz-sdk-checksum-algorithm", "crc32c"),
            ("x-amz-trailer", "x-note, x-amz-checksum-sha1"),
        ] {
            assert_eq!(unsupported_feature(name, value), None, "{name}: {value}");
        }
        for (name, value) in [
            ("x-amz-checksum-md5", "x"),
            ("x-amz-checksum-sha512", "x"),
            ("x-amz-checksum-xxhash64", "x"),
            ("x-amz-checksum-algorithm", "MD5"),
            ("x-amz-sdk-checksum-algorithm", "BLAKE"),
            ("x-amz-trailer", "x-note,x-amz-checksum-xxhash3"),
        ] {
            assert!(
                unsupported_feature(name, value).is_some(),
                "{name}: {value}"
            );
        }
    }

    #[test]
    fn unsupported_conditions_offsets_and_renames_are_rejected() {
        for name in [
            "x-amz-write-offset-bytes",
            "x-amz-if-match-size",
            "x-amz-if-match-last-modified-time",
            "x-amz-rename-source",
            "x-amz-website-redirect-location",
        ] {
            assert!(unsupported_feature(name, "0").is_some(), "{name}");
        }
    }
}
