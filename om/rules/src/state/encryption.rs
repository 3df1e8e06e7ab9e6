//! The rules of encryption at rest that need no key (docs/design/security.md).

use ozone_common::ids::BlockId;
use ozone_proto::encryption::{FileEncryption, WrappingKey};
use ozone_proto::namespace::{BucketRow, DirRef, Extent, InodeRow, OpenKeyRow, Secret};
use ozone_proto::om::{KeyArgs, Status};
use sha2::{Digest, Sha256};

use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::store::rows::Rows;

/// Returns the id of a named key. It is neither 0 nor that of customers' keys.
pub fn key_id(name: &str) -> u64 {
    let hash = Sha256::digest(name.as_bytes());
    hash.iter()
        .fold(0, |id: u64, byte| id << 8 | u64::from(*byte))
        | 1 << 63
}

fn wrapping_id(encryption: &FileEncryption) -> u64 {
    if encryption.is_customer() {
        WrappingKey::CUSTOMER
    } else {
        key_id(&encryption.key_name)
    }
}

/// Returns the encryption of a new file that asks for none.
pub fn default_of(bucket: &BucketRow) -> Option<Box<FileEncryption>> {
    bucket.encryption.as_ref().map(|it| Box::new(it.into()))
}

/// Like [`default_of`], for the bucket of a directory.
pub fn default_in(rows: &impl Rows, dir: &DirRef) -> Result<Option<Box<FileEncryption>>> {
    let bucket = namespace::bucket_by_id(rows, dir.volume(), dir.bucket())?;
    Ok(bucket.as_ref().and_then(default_of))
}

/// Refuses to write the key of `args` with a kind of encryption that its bucket blocks.
pub fn check_allowed(
    rows: &impl Rows,
    args: &KeyArgs,
    encryption: Option<&FileEncryption>,
) -> Result<()> {
    if !encryption.is_some_and(FileEncryption::is_customer) {
        return Ok(());
    }
    let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
    if bucket
        .encryption
        .is_some_and(|it| it.blocks_customer_keys())
    {
        let message = format!(
            "Bucket {} blocks SSE-C: send no customer's key, or change its BlockedEncryptionTypes",
            bucket.name
        );
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    Ok(())
}

/// Refuses new extents of an encrypted file, unless its key wraps their secrets.
pub(crate) fn admit(file: &InodeRow, extents: &[Extent]) -> Result<()> {
    let key = file.encryption.as_deref().map(wrapping_id);
    if key.is_none() || extents.iter().all(|extent| extent.wrapped_by() == key) {
        return Ok(());
    }
    let message = "the file must be encrypted, but this data is not: write it again, with a client of release 0.4 or later";
    Err(OmError::refused(Status::MetadataError, message))
}

/// Returns the wrapped secret of a block that a datanode encrypts for a Hadoop client. It is a unique value from which
/// the key is derived, so apply needs no key.
pub fn hadoop_secret(open: &OpenKeyRow, block: BlockId) -> Option<Secret> {
    let file = open.inode.as_ref()?;
    Some(Secret {
        key0: block.local.0,
        key1: block.container.0,
        key2: block.local.0,
        key3: file.btime_ns,
        wrapped_by: wrapping_id(file.encryption.as_deref()?),
        wrapping: open.writer.as_ref().map_or(0, |it| it.wrapping),
        ..Secret::default()
    })
}

/// The caller lacks the customer's key of a file.
pub fn customer_key_needed() -> OmError {
    let message =
        "the object is encrypted with a customer's key (SSE-C): send that key, through S3";
    OmError::refused(Status::CustomerKeyNeeded, message)
}

/// Encrypted bytes in the OM's database have been changed.
pub fn not_authentic() -> OmError {
    let message = "the file's encrypted data in the OM fails authentication: restore the file from a snapshot or a backup";
    OmError::refused(Status::MetadataError, message)
}
