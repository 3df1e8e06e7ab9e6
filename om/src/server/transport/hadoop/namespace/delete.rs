//! DeleteKey and DeleteKeys.
//!
//! A file or a whole tree takes one command. Under ACLs that is reserved to the owners of the bucket, so other users
//! delete a tree entry by entry, with a check of each.

use bytes::Bytes;
use futures::future::join_all;
use ozone_common::escape;
use ozone_hadoop::om::{DeleteKeysRequest, DeleteKeysResponse};
use ozone_model::hadoop::join;
use ozone_proto::namespace::UnlinkRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteKeyRequest, DeleteKeyResponse, KeyArgs, Status};

use super::entry::{Entry, key_in};
use crate::error::{OmError, Result, refuse};
use crate::server::transport::hadoop::call::Call;

/// The steps of one tree: as a whole, as an empty directory, and after its entries.
const STEPS: u16 = 3;
/// Maximum number of keys in one request, so that each has its own steps.
const MAX_KEYS: usize = 20_000;
/// The number of deletions that run together, and so share an fsync.
const CONCURRENCY: u32 = 64;
/// Maximum length of a [`Place`] below the top of a tree, which bounds the cost of its check.
const MAX_PLACE_BYTES: usize = 1024;

pub(super) async fn one(call: &Call<'_>, request: DeleteKeyRequest) -> Result<DeleteKeyResponse> {
    let args = &request.key_args;
    if args.recursive() {
        Box::pin(delete_tree(call, args, &args.key_name, 0)).await?;
    } else {
        call.write(deletion(args, &args.key_name, false)).await?;
    }
    Ok(DeleteKeyResponse::default())
}

/// The client empties a bucket by naming all entries of its root. A missing key is no error.
pub(super) async fn many(
    call: &Call<'_>,
    request: DeleteKeysRequest,
) -> Result<DeleteKeysResponse> {
    let named = request.delete_keys.unwrap_or_default();
    if named.keys.len() > MAX_KEYS {
        return Err(refuse::invalid(format!(
            "a deletion of {} keys exceeds the limit of {MAX_KEYS}: use `ozone fs -rm -r`",
            named.keys.len()
        )));
    }
    let bucket = KeyArgs {
        volume_name: named.volume_name,
        bucket_name: named.bucket_name,
        ..Default::default()
    };
    let mut step = 0;
    for keys in named.keys.chunks(CONCURRENCY as usize) {
        let mut deletions = Vec::new();
        for key in keys {
            deletions.push(delete_tree(call, &bucket, key, step));
            step += STEPS;
        }
        join_all(deletions)
            .await
            .into_iter()
            .try_for_each(ignore_missing)?;
    }
    Ok(DeleteKeysResponse {
        status: Some(true),
        ..Default::default()
    })
}

fn deletion(bucket: &KeyArgs, key: &str, recursive: bool) -> Body {
    let key_args = KeyArgs {
        recursive: Some(recursive),
        ..key_in(bucket, key)
    };
    Body::DeleteKeyRequest(DeleteKeyRequest {
        key_args,
        ..Default::default()
    })
}

async fn delete_tree(call: &Call<'_>, bucket: &KeyArgs, key: &str, step: u16) -> Result<()> {
    let (as_empty, after_entries) = (step + 1, step + 2);
    let has_entries = |error: &OmError| error.status() == Status::DirectoryNotEmpty;
    // After an earlier attempt, the key may name a new entry.
    if call.replayed(after_entries).await?.is_some() {
        return Ok(());
    }
    match call.replayed(as_empty).await {
        Ok(None) => match call.write_step(step, deletion(bucket, key, true)).await {
            Err(error) if error.status() == Status::PermissionDenied => {}
            outcome => return outcome.map(drop),
        },
        Err(error) if has_entries(&error) => {}
        outcome => return outcome.map(drop),
    }
    // This proves the right to delete the directory before any of its entries is lost.
    match call
        .write_step(as_empty, deletion(bucket, key, false))
        .await
    {
        Err(error) if has_entries(&error) => {}
        outcome => return outcome.map(drop),
    }
    if let Some(directory) = Entry::find(call, bucket, key)
        .await?
        .filter(Entry::is_directory)
    {
        delete_entries(call, bucket, key, directory).await?;
    }
    call.write_step(after_entries, deletion(bucket, key, false))
        .await
        .map(drop)
}

/// The key under which a directory was found, or its nearest ancestor that a short key can name.
#[derive(Clone)]
struct Place {
    key: String,
    object_id: u64,
}

impl Place {
    fn of_child(&self, parent_id: u64, child: &Entry) -> Self {
        Some(join(&self.key, &escape::to_text(&child.location.name)))
            .filter(|key| parent_id == self.object_id && key.len() <= MAX_PLACE_BYTES)
            .map_or_else(
                || self.clone(),
                |key| Self {
                    key,
                    object_id: child.row.object_id,
                },
            )
    }

    async fn is_current(&self, call: &Call<'_>, bucket: &KeyArgs) -> Result<bool> {
        let found = Entry::find(call, bucket, &self.key).await?;
        Ok(found.is_some_and(|entry| entry.row.object_id == self.object_id))
    }
}

/// Empties the directory `top` at `key`, depth first. Holds at most one page for each level. Spares a directory that
/// another client has renamed meanwhile.
async fn delete_entries(call: &Call<'_>, bucket: &KeyArgs, key: &str, top: Entry) -> Result<()> {
    let place = Place {
        key: key.trim_matches('/').to_owned(),
        object_id: top.row.object_id,
    };
    let mut pending = vec![(top, place, Bytes::new())];
    while let Some((directory, place, after)) = pending.pop() {
        if !place.is_current(call, bucket).await? {
            continue;
        }
        let (entries, _) = ignore_missing(directory.children(call, after, CONCURRENCY).await)?;
        let Some(last) = entries.last() else {
            if !pending.is_empty() {
                unlink(call, directory).await?;
            }
            continue;
        };
        let parent_id = directory.row.object_id;
        pending.push((directory, place.clone(), last.location.name.clone()));
        let mut unlinks = Vec::new();
        for entry in entries {
            if entry.is_directory() {
                let inner = place.of_child(parent_id, &entry);
                pending.push((entry, inner, Bytes::new()));
            } else {
                unlinks.push(unlink(call, entry));
            }
        }
        join_all(unlinks)
            .await
            .into_iter()
            .collect::<Result<()>>()?;
    }
    Ok(())
}

/// The object id makes a repetition harmless.
async fn unlink(call: &Call<'_>, entry: Entry) -> Result<()> {
    let request = UnlinkRequest {
        directory: entry.is_directory(),
        dir: entry.location.dir,
        name: entry.location.name,
        object_id: entry.row.object_id,
        holders: None,
        known_dir: None,
        finished_id: 0,
    };
    ignore_missing(call.write_unrecorded(Body::Unlink(request)).await.map(drop))
}

/// Another client may delete the same entries.
fn ignore_missing<T: Default>(outcome: Result<T>) -> Result<T> {
    outcome.or_else(|error| match error.status() {
        Status::KeyNotFound | Status::FileNotFound | Status::DirectoryNotFound | Status::Stale => {
            Ok(T::default())
        }
        _ => Err(error),
    })
}
