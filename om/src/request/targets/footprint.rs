//! Resolves the targets of a request to the directories and files whose delegations must be recalled.

use std::ops::Range;
use std::sync::Arc;

use ozone_model::grants::{ALL_BYTES, NO_BYTES};
use ozone_model::prefixes;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{DirRef, InodeRef};
use ozone_proto::version;

use super::recorder::{Recorder, directory_of_link};
use crate::access::rights::{Access, Right};
use crate::error::{Result, unless_refused};
use crate::leader::Leader;
use crate::leader::grants::{Footprint, Scope};
use crate::ops;
use crate::ops::operation::{Kind, RowBound};
use crate::request::call::Call;
use crate::state::namespace::{self, Slot, key_path};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::View;
use crate::store::rows::Rows;

/// Returns the directories that follow from the kinds of the targets alone. The row of a bucket holds the attributes of
/// its root, which every check of rights reads, and the usage of all its directories.
pub(crate) fn declared(call: &Call<'_>, buckets: &[u64]) -> Footprint {
    let (body, is_checked) = (call.body, call.principal.is_some());
    let is_outside = |dir: Option<&DirRef>| dir.is_some_and(|dir| dir.bucket_id == 0);
    let (mut all, mut root, mut paths) = (false, is_checked, Vec::new());
    ops::targets(body, &mut |target| match target {
        Target::Bucket(..) | Target::BucketList(_) if call.plan.usage_may_lag => root = true,
        Target::Bucket(..) | Target::BucketList(_) => all = true,
        Target::Key(_, _, key) => {
            root = true;
            // A read of an object store passes no directory, and so would miss those that a mount has buffered.
            for bucket in buckets.iter().filter(|id| BucketId(**id).is_object_store()) {
                all |= ops::rights_of(body).access == Access::Right(Right::List);
                paths.extend(path_of(*bucket, key));
            }
        }
        Target::Entry(dir, _) => root |= is_outside(dir),
        Target::Listing(page) => {
            root |= is_outside(page.dir.as_ref());
            paths.extend(
                prefixes::listed_by(page)
                    .filter(DirRef::is_object_store)
                    .as_ref()
                    .map(Scope::of),
            );
        }
        Target::Inode(inode) => root |= is_outside(inode.and_then(|it| it.dir.as_ref())),
        _ => {}
    });
    let of_bucket = |bucket: &u64| {
        [
            all.then(|| Scope::all(*bucket)),
            root.then(|| Scope::root(*bucket)),
        ]
    };
    buckets
        .iter()
        .flat_map(of_bucket)
        .flatten()
        .chain(paths)
        .collect()
}

/// Returns the directories above a key of an object store.
fn path_of(bucket: u64, key: &str) -> impl Iterator<Item = Scope> {
    let key = &key.as_bytes()[..key.len().min(prefixes::MAX_KEY)];
    prefixes::ancestors(bucket, key).map(move |(_, id)| Scope::new(bucket, id))
}

/// Returns the directories of the targets as they are now, those that decide about the caller's rights, and with
/// `bytes` the files. A caller without the rights needs no bytes, and so recalls no data.
pub(crate) async fn resolve(
    call: &Call<'_>,
    bytes: Option<Range<u64>>,
    leader: &Leader,
) -> Result<Footprint> {
    resolve_except(
        call,
        call.principal.clone(),
        (Footprint::default(), bytes),
        leader,
    )
    .await
}

/// Like [`resolve`], for a batch. Targets in the sender's own directories need no lookup: it has proved their locations.
pub(crate) async fn of_batch(call: &Call<'_>, leader: &Leader) -> Result<Footprint> {
    let (body, session) = (call.body, call.session);
    let mut candidates = Footprint::default();
    ops::targets(body, &mut |target| {
        named(target).for_each(|dir| candidates.read(dir))
    });
    let held = leader.grants.delegated_among(&candidates, session);
    let (mut found, mut is_complete) = (Footprint::default(), true);
    ops::targets(
        body,
        &mut |target| match named(target).find(|dir| held.contains(*dir)) {
            Some(dir) => found.change(dir),
            None => is_complete &= matches!(target, Target::Session(_)),
        },
    );
    if is_complete {
        return Ok(found);
    }
    resolve_except(call, None, (held, None), leader).await
}

/// Returns the directories that may cover a target, as the request names them. An inode may be a directory itself.
fn named(target: Target<'_>) -> impl Iterator<Item = Scope> + use<> {
    let found = match target {
        Target::Entry(dir, name) | Target::EntryInBucket(dir, name) => {
            [dir.map(|dir| Scope::of_entry(dir, name)), None]
        }
        Target::Inode(Some(InodeRef {
            dir: Some(dir),
            object_id,
            name,
        })) => {
            let bucket = if dir.bucket_id == 0 {
                *object_id
            } else {
                dir.bucket_id
            };
            [Scope::new(bucket, *object_id), Scope::of_entry(dir, name)].map(Some)
        }
        _ => [None, None],
    };
    found.into_iter().flatten()
}

async fn resolve_except(
    call: &Call<'_>,
    principal: Option<Arc<Principal>>,
    (held, bytes): (Footprint, Option<Range<u64>>),
    leader: &Leader,
) -> Result<Footprint> {
    let is_small = matches!(call.plan.rows, RowBound::Few | RowBound::PerItem(0..=4));
    let (kind, usage_may_lag) = (call.verb.kind, call.plan.usage_may_lag);
    let body = Box::new(call.body.clone());
    let query = move |rows: &View<'_>| -> Result<Footprint> {
        let recorder = Recorder::new(rows, false);
        let is_allowed = match &principal {
            Some(principal) => {
                unless_refused(ops::check_rights(principal, &body, &recorder))?.is_some()
            }
            None => true,
        };
        let (mut found, mut outcome) = (recorder.into_footprint(&NO_BYTES), Ok(()));
        ops::targets(&body, &mut |target| {
            if let Some(dir) = named(target).find(|dir| held.contains(*dir)) {
                found.change(dir);
                return;
            }
            let needed = match target {
                _ if !is_allowed => Some(NO_BYTES),
                Target::Bucket(..) if usage_may_lag => None,
                // A snapshot or a new quota depends on the content of all files.
                Target::Bucket(..) if kind == Kind::Write => Some(ALL_BYTES),
                _ => bytes.clone(),
            };
            // The request itself reports a refusal.
            match (
                unless_refused(add(target, rows, &mut found)),
                bytes.as_ref().and(needed),
            ) {
                (Ok(Some(Some(file))), Some(bytes)) => found.access(file, &bytes),
                (Err(fault), _) => outcome = Err(fault),
                (Ok(_), _) => {}
            }
        });
        outcome.map(|()| found)
    };
    if is_small {
        leader.read_cached(query).await
    } else {
        leader.read(move |store| query(&store.view())).await
    }
}

/// Adds the directories of a target. Returns its files, if it has any.
fn add(target: Target<'_>, rows: &impl Rows, found: &mut Footprint) -> Result<Option<Scope>> {
    match target {
        Target::Bucket(volume, bucket) => {
            return Ok(Some(Scope::all(
                namespace::root_of(rows, volume, bucket)?.bucket_id,
            )));
        }
        Target::Key(volume, bucket, key) => {
            return add_key(namespace::root_of(rows, volume, bucket)?, key, rows, found);
        }
        Target::Entry(Some(dir), name) | Target::EntryInBucket(Some(dir), name)
            if dir.bucket_id != 0 =>
        {
            found.change(Scope::of_entry(dir, name));
            let prefix = (dir.is_object_store() && name.ends_with(b"/"))
                .then(|| prefixes::directory_id(dir.bucket_id, name));
            let Some(child) = prefix.or(namespace::subdirectory_id(rows, dir, name)?) else {
                return file_at(rows, dir, name);
            };
            found.read(Scope::new(dir.bucket_id, child));
            // The rename of a directory changes the paths, rights and quotas of all below it.
            if matches!(target, Target::EntryInBucket(..)) {
                found.read(Scope::all(dir.bucket_id));
            }
        }
        Target::Listing(page) => found.read(Scope::of(namespace::dir_of(
            prefixes::listed_by(page).as_ref(),
        )?)),
        Target::Inode(Some(inode)) => {
            if let Some(dir) = covering(inode, rows)? {
                found.change(dir);
            }
            let own = inode
                .dir
                .map(|dir| Scope::new(dir.bucket_id, inode.object_id));
            return Ok(own.filter(|it| it.bucket != 0 && it.object != 0));
        }
        _ => {}
    }
    Ok(None)
}

/// Adds the directories on the path. A change of a key that is a directory may concern all below it.
fn add_key(
    mut dir: DirRef,
    key: &str,
    rows: &impl Rows,
    found: &mut Footprint,
) -> Result<Option<Scope>> {
    if !key.trim_matches('/').is_empty() {
        let path = key_path::stored(rows, &dir, version::split(key).0);
        for name in key_path::split(&dir, &path)? {
            let Some(child) = namespace::subdirectory_id(rows, &dir, name)? else {
                found.change(Scope::of_entry(&dir, name));
                return file_at(rows, &dir, name);
            };
            found.read(Scope::of(&dir));
            dir.parent_id = child;
        }
    }
    found.read(Scope::all(dir.bucket_id));
    Ok(None)
}

fn file_at(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Option<Scope>> {
    let found = namespace::entry(rows, dir, name)?;
    Ok(found.map(|it| Scope::new(dir.bucket_id, it.row.object_id)))
}

/// Returns the directory whose delegation covers the inode's row. The location in the request may be out of date.
fn covering(inode: &InodeRef, rows: &impl Rows) -> Result<Option<Scope>> {
    let (found, bucket) = (
        namespace::find(rows, inode)?,
        inode.dir.unwrap_or_default().bucket_id,
    );
    Ok(match found.slot {
        Slot::Key { name, .. } | Slot::Prefix(name) => Some(Scope::of_key(bucket, &name)),
        Slot::Draft(_) => Some(Scope::of_key(bucket, &found.row.draft_key)),
        Slot::Bucket { .. } => Some(Scope::root(inode.object_id)),
        Slot::Directory(key) => Some(Scope::new(key.bucket().0, inode.object_id)),
        Slot::File(key) => Some(Scope::new(key.bucket().0, key.parent().0)),
        Slot::Inode(key) => directory_of_link(rows, &key)?,
        Slot::Root | Slot::Volume(_) | Slot::Version(_) | Slot::Orphan(_) => None,
    })
}
