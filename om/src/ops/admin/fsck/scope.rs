//! Resolves the path of a check once, so that a later rename of its directory does not matter.

use ozone_kv::EncodeKey;
use ozone_om_schema::{BucketKey, VersionKey};
use ozone_proto::fsck::Scope;
use ozone_proto::namespace::DirRef;

use crate::error::Result;
use crate::state::namespace::{self, flat, key_path};
use crate::state::snapshots;
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;
use crate::tables;

/// Follows a bucket link. Refuses a path that does not exist.
pub(super) fn resolve(path: &str, live: &impl Rows, checkpoints: &Checkpoints) -> Result<Scope> {
    let mut names = path.trim_start_matches('/').splitn(3, '/');
    let [volume, bucket, key] = [(); 3].map(|()| names.next().unwrap_or_default());
    let of_buckets = |buckets: Vec<u8>| Scope {
        buckets: buckets.into(),
        ..Scope::default()
    };
    if volume.is_empty() {
        return Ok(of_buckets(b"/".to_vec()));
    }
    if bucket.is_empty() && key.is_empty() {
        namespace::volume(live, volume)?;
        return Ok(of_buckets(BucketKey::in_volume(volume).prefix().to_vec()));
    }
    let row = namespace::bucket(live, volume, bucket)?;
    let root = namespace::bucket_root(&row);
    let mut scope = of_buckets(BucketKey::of_row(&row).encode());
    if let Some((name, key)) = snapshots::reads::split(key) {
        let snapshot = snapshots::find(live, volume, bucket, name)?;
        narrow(&mut scope, &checkpoints.open(&snapshot, live)?, &root, key)?;
    } else if key.trim_matches('/') == snapshots::DIRECTORY {
        scope.snapshot = Some(snapshots::LIST);
    } else if !key.is_empty() {
        narrow(&mut scope, live, &root, key)?;
    }
    Ok(scope)
}

/// Limits the scope to one tree, and to `key` in it.
fn narrow(scope: &mut Scope, tree: &impl Rows, root: &DirRef, key: &str) -> Result<()> {
    scope.snapshot = Some(tree.snapshot());
    let key = key.trim_end_matches('/');
    if key.is_empty() {
        return Ok(());
    }
    match key_path::resolve(tree, root, key)? {
        Some((_, _, found)) if namespace::is_dir(&found.row) && !root.is_object_store() => {
            scope.directory = found.row.object_id;
        }
        Some((dir, name, _)) => {
            scope.directory = dir.parent_id;
            scope.name = name.into();
        }
        None => {
            let below = flat::bucket_key(tree, root)?.objects(format!("{key}/").as_bytes());
            let has_versions = |end| {
                let entries =
                    VersionKey::with_prefix(root.bucket(), format!("{key}{end}").as_bytes());
                tables::VERSION.any(tree, &entries)
            };
            if !(tables::KEY.any(tree, &below)? || has_versions('/')? || has_versions('\0')?) {
                return Err(key_path::not_found(key));
            }
            scope.name = key.to_owned().into();
        }
    }
    Ok(())
}
