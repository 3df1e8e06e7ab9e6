//! The ids of volumes and snapshots, which Kubernetes stores as their handles.

use std::fmt;

use ozone_client::objects::{BucketName, KeyName};
use ozone_common::names::{validate_bucket_name, validate_snapshot_name, validate_volume_name};
use uuid::Uuid;

use crate::error::{CsiError, Result, required};

/// Begins each name that the driver makes up.
const OWN_PREFIX: &str = "csi-";

/// A bucket, as `VOLUME/BUCKET`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VolumeId {
    pub(crate) volume: String,
    pub(crate) bucket: String,
}

impl VolumeId {
    /// A text of another form is the id of no volume. So no id adds `..` or an option to the source of a mount.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        match required("volume_id", text)?.split_once('/') {
            Some((volume, bucket))
                if validate_volume_name(volume, false).is_ok()
                    && validate_bucket_name(bucket, false).is_ok() =>
            {
                let (volume, bucket) = (volume.to_owned(), bucket.to_owned());
                Ok(Self { volume, bucket })
            }
            _ => Err(CsiError::NotFound(format!(
                "there is no volume {text:?}: its handle must be VOLUME/BUCKET"
            ))),
        }
    }

    pub(crate) fn name(&self) -> BucketName<'_> {
        BucketName {
            volume: &self.volume,
            bucket: &self.bucket,
        }
    }

    pub(crate) fn key<'a>(&'a self, key: &'a str) -> KeyName<'a> {
        KeyName {
            volume: &self.volume,
            bucket: &self.bucket,
            key,
        }
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.volume, self.bucket)
    }
}

/// A snapshot, as `VOLUME/BUCKET/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotId {
    pub(crate) of: VolumeId,
    pub(crate) name: String,
}

impl SnapshotId {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let parts = required("snapshot_id", text)?.rsplit_once('/');
        let parsed = parts.and_then(|(of, name)| {
            validate_snapshot_name(name).ok()?;
            let (of, name) = (VolumeId::parse(of).ok()?, name.to_owned());
            Some(Self { of, name })
        });
        parsed.ok_or_else(|| {
            CsiError::NotFound(format!(
                "there is no snapshot {text:?}: its handle must be VOLUME/BUCKET/NAME"
            ))
        })
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.of, self.name)
    }
}

/// Returns 32 characters that are valid in every name, and stand for `text`.
pub(crate) fn digest(text: &[u8]) -> String {
    Uuid::new_v5(&Uuid::nil(), text).simple().to_string()
}

/// Returns the name of the bucket or the snapshot for the name in a request. Those of Kubernetes stay as they are.
pub(crate) fn stored_name(requested: &str) -> Result<String> {
    let name = required("name", requested)?;
    if validate_bucket_name(name, true).is_ok() && !name.starts_with(OWN_PREFIX) {
        return Ok(name.to_owned());
    }
    Ok(format!("{OWN_PREFIX}{}", digest(name.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_exactly_one_bucket() {
        assert_eq!(VolumeId::parse("s3v/data").unwrap().to_string(), "s3v/data");
        for text in ["s3v", "s3v/", "/s3v/data", "s3v/..", "s3v/data/../other"] {
            assert!(VolumeId::parse(text).is_err(), "{text}");
        }
        assert_eq!(SnapshotId::parse("s3v/data/old").unwrap().name, "old");
        assert!(SnapshotId::parse("s3v/data").is_err());
    }

    #[test]
    fn different_requests_get_different_valid_names() {
        assert_eq!(stored_name("pvc-0a1b").unwrap(), "pvc-0a1b");
        let long = stored_name(&"A".repeat(128)).unwrap();
        validate_bucket_name(&long, true).unwrap();
        assert_ne!(stored_name(&long).unwrap(), long);
    }
}
