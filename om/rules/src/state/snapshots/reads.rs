//! Reads from snapshots. A request selects a snapshot by `DirRef.snapshot` or by the key prefix `.snapshot/<name>/`.
//! The same code that reads the live database then reads the checkpoint. Snapshots are immutable, so the replies need
//! no lease.

use ozone_proto::om::{
    KeyArgs, KeyInfo, ListKeysRequest, ListKeysResponse, ListObjectsRequest, ListObjectsResponse,
    ReadKeyRequest, ReadKeyResponse, Status,
};

use crate::error::{OmError, Result};
use crate::state::{reads, snapshots};
use crate::store::rows::Rows;

/// The snapshot's name and the rest of a key that begins with `.snapshot/<name>`.
pub fn split(key: &str) -> Option<(&str, &str)> {
    let rest = key
        .trim_start_matches('/')
        .strip_prefix(snapshots::DIRECTORY)?;
    let rest = rest.strip_prefix('/')?.trim_start_matches('/');
    let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
    (!name.is_empty()).then_some((name, key))
}

/// Returns the refusal of a write to a snapshot.
pub fn read_only() -> OmError {
    OmError::refused(
        Status::ReadOnly,
        "snapshots are read-only: copy the data out of .snapshot to change it",
    )
}

/// The volume and bucket name in the original request.
struct RequestedNames(String, String);

impl RequestedNames {
    fn restore(&self, info: &mut KeyInfo) {
        info.volume_name.clone_from(&self.0);
        info.bucket_name.clone_from(&self.1);
    }
}

/// Replaces the request's names with those of `bucket`, and returns the original names.
fn redirect_to_bucket(
    volume: &mut String,
    name: &mut String,
    bucket: (&str, &str),
) -> RequestedNames {
    let original = RequestedNames(std::mem::take(volume), std::mem::take(name));
    volume.push_str(bucket.0);
    name.push_str(bucket.1);
    original
}

/// Serves GetKeyInfo and LookupKey from a snapshot of `bucket`. The reply uses the request's names.
pub fn key(args: &mut KeyArgs, bucket: (&str, &str), checkpoint: &impl Rows) -> Result<KeyInfo> {
    let original = redirect_to_bucket(&mut args.volume_name, &mut args.bucket_name, bucket);
    let original_key = args.key_name.clone();
    let (_, rest) = split(&original_key).unwrap_or_default();
    let mut info = match rest {
        // The key `.snapshot/<name>` denotes the root of the snapshot.
        "" => reads::keys::root(args, checkpoint)?,
        rest => {
            args.key_name = rest.to_owned();
            reads::keys::info(args, checkpoint)?
        }
    };
    info.key_name = original_key;
    original.restore(&mut info);
    Ok(info)
}

/// Serves ReadKey from a snapshot of `bucket`. The reply uses the request's names.
pub fn read(
    request: &mut ReadKeyRequest,
    bucket: (&str, &str),
    checkpoint: &impl Rows,
) -> Result<ReadKeyResponse> {
    let args = &mut request.key_args;
    let original = redirect_to_bucket(&mut args.volume_name, &mut args.bucket_name, bucket);
    let original_key = request.key_args.key_name.clone();
    let (_, rest) = split(&original_key).unwrap_or_default();
    request.key_args.key_name = rest.to_owned();
    let mut found = reads::keys::read(request, checkpoint)?;
    if let Some(key) = &mut found.key_info {
        key.key_name = original_key;
        original.restore(key);
    }
    Ok(found)
}

/// Serves ListObjects from a snapshot of `bucket`. The reply uses the request's names.
pub fn objects(
    request: &mut ListObjectsRequest,
    bucket: (&str, &str),
    checkpoint: &impl Rows,
) -> Result<ListObjectsResponse> {
    redirect_to_bucket(&mut request.volume_name, &mut request.bucket_name, bucket);
    let prefix = request.prefix().to_owned();
    let (name, rest) = split(&prefix).unwrap_or_default();
    let snapshot_prefix = format!("{}/{name}/", snapshots::DIRECTORY);
    let after = request.after().strip_prefix(snapshot_prefix.as_bytes());
    request.after = after.map(|after| after.to_vec().into());
    request.prefix = Some(rest.to_owned());
    let mut found = reads::objects::list(request, checkpoint)?;
    let names = found
        .objects
        .iter_mut()
        .filter_map(|object| object.key.as_mut());
    // Only keys and prefixes are rewritten. Inodes keep their names within the snapshot.
    names
        .chain(&mut found.common_prefixes)
        .for_each(|name| name.insert_str(0, &snapshot_prefix));
    found.last = found
        .last
        .map(|last| [snapshot_prefix.as_bytes(), &last].concat().into());
    Ok(found)
}

/// Serves ListKeys from a snapshot of `bucket`. The reply uses the request's names.
pub fn keys(
    request: &mut ListKeysRequest,
    bucket: (&str, &str),
    checkpoint: &impl Rows,
) -> Result<ListKeysResponse> {
    let original = redirect_to_bucket(&mut request.volume_name, &mut request.bucket_name, bucket);
    let prefix = request.prefix().to_owned();
    let (name, rest) = split(&prefix).unwrap_or_default();
    let snapshot_prefix = format!("{}/{name}/", snapshots::DIRECTORY);
    let start = request
        .start_key()
        .strip_prefix(&snapshot_prefix)
        .unwrap_or_default();
    request.start_key = Some(start.to_owned());
    request.prefix = Some(rest.to_owned());
    let mut found = reads::keys::list(request, checkpoint)?;
    for key in &mut found.key_info {
        key.key_name.insert_str(0, &snapshot_prefix);
        original.restore(key);
    }
    Ok(found)
}
