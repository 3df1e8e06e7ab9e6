//! Key validation. A filesystem bucket accepts only keys that are valid paths.

use ozone_client::Objects;
use ozone_client::objects::KeyName;
use ozone_client::wire::om::BucketLayoutProto;
use ozone_client::wire::version;
use ozone_common::names::validate_key_component;
use s3s::validation::NameValidation;
use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::error::{error_with_message, to_s3_error};
use crate::http::fields::version_id;

/// S3's maximum key length, in bytes.
const MAX_KEY: usize = 1024;

/// The prefix of keys inside snapshots.
pub(crate) const SNAPSHOT_PREFIX: &str = ".snapshot/";

/// Whether the key names a snapshot's root rather than an object inside the snapshot.
pub(crate) fn is_snapshot(key: &str) -> bool {
    let name = key.strip_prefix(SNAPSHOT_PREFIX);
    name.is_some_and(|name| !name.trim_end_matches('/').contains('/'))
}

/// Accepts any non-empty bucket name. The OM validates names, and its errors state the violated rule.
pub(crate) struct AnyBucketName;

impl NameValidation for AnyBucketName {
    fn validate_bucket_name(&self, name: &str) -> bool {
        !name.is_empty()
    }
}

/// Returns the name by which the cluster finds a key, or one of its versions.
pub(crate) fn address(key: &str, version: Option<&str>) -> S3Result<String> {
    if key.contains('\0') {
        return Err(error_with_message(
            S3ErrorCode::InvalidArgument,
            "a key must not contain NUL",
        ));
    }
    Ok(version_id(version)?.map_or_else(|| key.to_owned(), |id| version::address(key, id)))
}

/// Validates a key or an [`address`] for its bucket.
/// A filesystem bucket rejects non-canonical paths, so that two keys never alias one
/// file. Only such keys cost an OM request, to look up the bucket layout.
pub(crate) async fn key<'a>(
    objects: &Objects,
    volume: &'a str,
    bucket: &'a str,
    key: &'a str,
) -> S3Result<KeyName<'a>> {
    checked(objects, volume, bucket, key, check_path(key)).await
}

/// Like [`key`], for an object with content: a filesystem bucket also rejects a trailing slash.
pub(crate) async fn file<'a>(
    objects: &Objects,
    volume: &'a str,
    bucket: &'a str,
    key: &'a str,
) -> S3Result<KeyName<'a>> {
    let directory = "a trailing slash denotes a directory".to_owned();
    let allowed = match version::split(key).0.ends_with('/') {
        true => Err(directory),
        false => check_path(key),
    };
    checked(objects, volume, bucket, key, allowed).await
}

async fn checked<'a>(
    objects: &Objects,
    volume: &'a str,
    bucket: &'a str,
    key: &'a str,
    path_check: Result<(), String>,
) -> S3Result<KeyName<'a>> {
    let length = version::split(key).0.len();
    if length > MAX_KEY {
        let message = format!("the key has {length} bytes; the limit is {MAX_KEY}");
        return Err(error_with_message(S3ErrorCode::KeyTooLongError, message));
    }
    if let Err(reason) = path_check {
        let info = objects
            .as_process()
            .bucket_properties(volume, bucket)
            .await
            .map_err(to_s3_error)?;
        if info.bucket_layout() != BucketLayoutProto::ObjectStore {
            return Err(bad(key, &reason));
        }
    }
    Ok(KeyName {
        volume,
        bucket,
        key,
    })
}

/// Checks that the key is a valid filesystem path. The error is the reason.
fn check_path(key: &str) -> Result<(), String> {
    let key = version::split(key).0;
    let path = key.strip_suffix('/').unwrap_or(key);
    let mut parts = path.split('/');
    parts.try_for_each(|part| validate_key_component(part).map_err(|error| error.to_string()))
}

fn bad(key: &str, reason: &str) -> S3Error {
    let message = format!(
        "{key:?} cannot be a key in this bucket, whose keys are paths of a filesystem: {reason}"
    );
    error_with_message(S3ErrorCode::InvalidArgument, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_invalid_paths_are_detected() {
        for good in [
            "a",
            "a/b",
            "a/",
            "ü/日本",
            "a b+c=d?e#f%",
            "...",
            "-",
            "a\\b",
            "\u{1}",
        ] {
            check_path(good).unwrap();
        }
        for bad in ["/", "/a", "a//b", "a//", ".", "..", "a/../b", "./a", "a\0b"] {
            check_path(bad).unwrap_err();
        }
        check_path(&"x".repeat(256)).unwrap_err();
    }
}
