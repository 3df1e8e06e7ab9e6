//! ETags of files.
//!
//! An interface that writes a whole key stores the content's digest in the key's metadata. The row records the version
//! and size of that content, so the digest is hidden once another interface modifies the file. A file without a valid
//! digest gets an ETag derived from its object id and data version. So does a file under SSE-C or SSE-KMS, whose
//! digest would confirm a guess of its content.

use ozone_proto::encryption::{FileEncryption, KeyKind};
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::{InodeRow, ObjectChecksum, UploadedParts};
use ozone_proto::om::{KeyArgs, Status};

use crate::error::{OmError, Result};
use crate::state::namespace::{self, key_path};

/// Metadata key of the digest, as in Apache Ozone.
pub const KEY: &str = "ETag";
/// `expectedDataGeneration` of a key that must not exist: Ozone's -1.
pub const MUST_NOT_EXIST: u64 = u64::MAX;

/// Marks the digest in the row's metadata, if any, as valid for the current content.
pub fn bind(row: &mut InodeRow) {
    row.etag_data_version = row.data_version;
    row.etag_size = row.size;
}

/// Gives the present content the digest `md5`, in hex.
pub fn set(row: &mut InodeRow, md5: &str) {
    row.metadata = metadata(row);
    row.metadata.retain(|pair| pair.key != KEY);
    row.metadata.push(KeyValue {
        key: KEY.to_owned(),
        value: Some(md5.to_owned()),
    });
    (row.checksum, row.uploaded) = (None, None);
    bind(row);
}

fn is_bound(row: &InodeRow) -> bool {
    (row.etag_data_version, row.etag_size) == (row.data_version, row.size)
}

/// The ETag in the row, without quotes. Clients get [`shown`], or a row after [`conceal`].
pub fn of(row: &InodeRow) -> String {
    let stored = row.metadata.iter().find(|pair| pair.key == KEY);
    match stored.and_then(|pair| pair.value.clone()) {
        Some(digest) if is_bound(row) => digest,
        _ => derived(row, 0),
    }
}

/// The dash signals to clients that this is not an MD5 of the content.
fn derived(row: &InodeRow, parts: u64) -> String {
    let (id, version) = (row.public_id(), row.data_version);
    // Clients have recorded the first form for the files of release 0.4.0.
    if row.arrival_ms == 0 || parts > 0 {
        return format!("{id:016x}{version:016x}-{parts}");
    }
    // cloud-files verifies every ETag, except one of digits and a final dash.
    format!("{id}{version:020}-")
}

/// Whether the digests of a file with this encryption are secret.
pub fn is_secret(encryption: Option<&FileEncryption>) -> bool {
    encryption.is_some_and(|it| it.kind() != KeyKind::Default)
}

/// Returns the ETag that replaces a secret digest. Clients take the number of parts from its end.
pub fn opaque(row: &InodeRow) -> Option<String> {
    is_secret(row.encryption.as_deref()).then(|| {
        let stored = of(row);
        if row.public_etag() == InodeRow::hash_of_etag(&stored) {
            return stored;
        }
        let parts = stored
            .rsplit_once('-')
            .and_then(|(_, parts)| parts.parse().ok());
        derived(row, parts.unwrap_or(0))
    })
}

/// The ETag for clients.
pub fn shown(row: &InodeRow) -> String {
    opaque(row).unwrap_or_else(|| of(row))
}

/// Replaces a secret digest in the copy of a row.
pub(crate) fn conceal(row: &mut InodeRow) {
    if let Some(etag) = opaque(row) {
        for pair in row.metadata.iter_mut().filter(|pair| pair.key == KEY) {
            pair.value = Some(etag.clone());
        }
    }
}

/// Returns the row's metadata, without a stale digest. Also omits the descriptions of the content that an edit under
/// release 0.4.0 has left behind.
pub fn metadata(row: &InodeRow) -> Vec<KeyValue> {
    let mut metadata = row.metadata.clone();
    if !is_bound(row) {
        let is_file = !namespace::is_dir(row);
        metadata.retain(|pair| !(pair.key == KEY || (is_file && pair.describes_content())));
    }
    metadata
}

/// Returns the part sizes for a copy of the file. The upload id is cleared, because no upload created the copy.
pub fn parts(row: &InodeRow) -> Option<UploadedParts> {
    let uploaded = row.uploaded.clone().filter(|_| is_bound(row))?;
    Some(UploadedParts {
        upload_id: String::new(),
        ..*uploaded
    })
}

/// Returns the S3 checksum, unless the content has changed since it was computed.
pub fn checksum(row: &InodeRow) -> Option<Box<ObjectChecksum>> {
    row.checksum.clone().filter(|_| is_bound(row))
}

/// Returns the generation that the key must have, which is the log index of its last change.
pub fn expected_generation(args: &KeyArgs) -> Option<u64> {
    args.expected_data_generation
        .filter(|generation| *generation != MUST_NOT_EXIST)
}

/// Refuses a conditional request if `existing` does not meet its preconditions.
pub fn check_conditions(args: &KeyArgs, existing: Option<&InodeRow>) -> Result<()> {
    if args.expected_data_generation == Some(MUST_NOT_EXIST) && existing.is_some() {
        let message = format!("Key {} exists", args.key_name);
        return Err(OmError::refused(Status::KeyAlreadyExists, message));
    }
    let Some(expected) = &args.expected_e_tag else {
        return Ok(());
    };
    let Some(row) = existing else {
        return Err(key_path::not_found(&args.key_name));
    };
    if expected == "*" || shown(row) == *expected {
        return Ok(());
    }
    let message = format!("Key {} has a different ETag", args.key_name);
    Err(OmError::refused(Status::EtagMismatch, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_hidden_after_the_content_changes() {
        let mut row = InodeRow {
            object_id: 7,
            data_version: 3,
            size: 5,
            metadata: Vec::from([KEY, "md5chksum"].map(|key| KeyValue {
                key: key.to_owned(),
                value: Some("abc".to_owned()),
            })),
            ..Default::default()
        };
        bind(&mut row);
        assert_eq!(of(&row), "abc");
        assert_eq!(metadata(&row).len(), 2);
        for changed in [
            InodeRow {
                size: 6,
                ..row.clone()
            },
            InodeRow {
                data_version: 4,
                ..row.clone()
            },
        ] {
            assert!(of(&changed).ends_with("-0"));
            assert!(metadata(&changed).is_empty());
        }
    }
}
