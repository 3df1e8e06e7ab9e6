//! DeleteKey: deletes a key or a directory. A recursive deletion takes constant time, and leaves the subtree to the
//! background purge.

use std::collections::BTreeSet;

use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, OpenHolders};
use ozone_proto::om::{DeleteKeyRequest, DeleteKeyResponse, Status};
use ozone_proto::version;

use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::ops::draft::kept;
use crate::ops::inode::unlink::{detach_directory, detach_tree};
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::namespace::{
    self, StoredInode, bucket_layout, implied, key_path, unlink, versions,
};
use crate::state::usage;
use crate::store::layout_version::Feature;

impl Operation for DeleteKeyRequest {
    type Reply = DeleteKeyResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::Right(if self.key_args.recursive() {
                Right::DeleteTree
            } else {
                Right::Delete
            }),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            content: ContentAccess::of_condition(&self.key_args),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for DeleteKeyRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let removed = ctx.leader.key(&self.key_args).await?;
        self.holders = ctx.begin_unlink(removed);
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &DeleteKeyRequest, apply: &mut Apply<'_>) -> Result<DeleteKeyResponse> {
    let args = &request.key_args;
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    super::writers::check_deletion(apply, &root, args)?;
    if bucket.versioning.is_some() {
        let found = key_path::resolve_with_markers(apply, &root, &args.key_name)?;
        if found.is_none() && !request.as_object() {
            return Err(key_path::not_found(&args.key_name));
        }
        // Unlike a write, a conditional deletion tells a marker from a missing key.
        if let (None, Some(_), (key, None)) =
            (&found, &args.expected_e_tag, version::split(&args.key_name))
            && versions::newest_before(apply, &root, key.as_bytes(), u64::MAX)?.is_some()
        {
            let message = format!("Key {key} has a delete marker");
            return Err(OmError::refused(Status::EtagMismatch, message));
        }
        etag::check_conditions(args, found.as_ref().map(|(.., it)| &it.row))?;
        return Ok(DeleteKeyResponse {
            delete_marker: delete_versioned(
                apply,
                &root,
                &args.key_name,
                request.holders.as_ref(),
            )?,
            ..Default::default()
        });
    }
    apply.usage.is_exempt = true;
    if ContentAccess::of_condition(args).is_none()
        && kept::erase_unpublished(apply, &root, &args.key_name)?
    {
        return Ok(DeleteKeyResponse::default());
    }
    if request.as_object() {
        let object = Object::find(apply, &root, &args.key_name)?
            .ok_or_else(|| key_path::not_found(&args.key_name))?;
        etag::check_conditions(args, Some(&object.found.row))?;
        let emptied = object.remove(apply, request.holders.as_ref())?;
        prune(apply, &root, [emptied].into())?;
        return Ok(DeleteKeyResponse::default());
    }
    let (dir, name, found) = key_path::resolve(apply, &root, &args.key_name)?
        .ok_or_else(|| key_path::not_found(&args.key_name))?;
    if !namespace::is_dir(&found.row) {
        unlink::drop_name(apply, &dir, &name, found, request.holders.as_ref())?;
        apply.touch_directory(&dir, 0)?;
        return Ok(DeleteKeyResponse::default());
    }
    let id = found.row.object_id;
    let empty = namespace::is_empty(
        apply,
        &DirRef {
            parent_id: id,
            ..dir
        },
    )?;
    if !empty && !args.recursive() {
        return Err(OmError::refused(
            Status::DirectoryNotEmpty,
            format!("Directory is not empty. Key:{}", args.key_name),
        ));
    }
    let below = usage::below(apply, &dir, ObjectId(id))?;
    detach_tree(apply, (&dir, &name), ObjectId(id), !empty)?;
    if !empty {
        usage::deleted_trees::reserve(apply, &dir, below)?;
        usage::unlinked::note_deleted_tree(apply, &bucket, &dir)?;
        let death = apply.index;
        unlink::reclaim(apply, dir.volume(), dir.bucket(), found.row, death);
    }
    Ok(DeleteKeyResponse::default())
}

/// Adds a delete marker to a key, or removes the entry at an address. Returns the id of a marker that came or went.
pub(super) fn delete_versioned(
    apply: &mut Apply<'_>,
    root: &DirRef,
    address: &str,
    holders: Option<&OpenHolders>,
) -> Result<Option<String>> {
    let entry = match version::split(address) {
        (key, Some(id)) => versions::remove(apply, root, key.as_bytes(), id, holders)?,
        (key, None) => {
            let current = key_path::resolve(apply, root, key)?.map(|(.., found)| found);
            // Without this limit, markers of missing keys could grow beyond any quota.
            apply.usage.is_exempt |= current.is_some();
            apply.touch_directory(root, 0)?;
            Some(versions::add_marker(
                apply,
                root,
                key.as_bytes(),
                current,
                holders,
            )?)
        }
    };
    Ok(entry
        .filter(|row| row.is_delete_marker())
        .map(|row| row.version_id().to_string()))
}

/// An entry that S3 shows as a key.
pub(crate) struct Object {
    dir: DirRef,
    name: Vec<u8>,
    found: StoredInode,
}

impl Object {
    /// Only a key with a trailing slash matches a directory, and only a key without one matches another inode.
    pub(crate) fn find(apply: &Apply<'_>, root: &DirRef, key: &str) -> Result<Option<Self>> {
        let Some((dir, name, found)) = key_path::resolve(apply, root, key)? else {
            return Ok(None);
        };
        let directory = namespace::is_dir(&found.row);
        let listed =
            !namespace::is_special(&found.row) || apply.command.layout.has(Feature::SpecialKeys);
        let matches = listed && directory == bucket_layout::of(root).is_directory_name(key);
        Ok(matches.then_some(Self { dir, name, found }))
    }

    /// Removes a file, or marks a directory as implied. Returns the directory to [`prune`].
    pub(crate) fn remove(
        self,
        apply: &mut Apply<'_>,
        holders: Option<&OpenHolders>,
    ) -> Result<Emptied> {
        apply.usage.is_exempt = true;
        let Self {
            dir,
            name,
            mut found,
        } = self;
        if !namespace::is_dir(&found.row) {
            unlink::drop_name(apply, &dir, &name, found, holders)?;
            apply.touch_directory(&dir, 0)?;
            return Ok(Emptied::Above(dir.parent_id));
        }
        let emptied = match implied::is_transient(&found.row) {
            true => Emptied::Above(found.row.object_id),
            false => Emptied::Listed(found.row.object_id),
        };
        (found.row.implied, found.row.kept) = (true, false);
        apply.store(&found.slot, &found.row)?;
        Ok(emptied)
    }
}

/// The id of a directory that a deletion may have left without a purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Emptied {
    /// The deleted key was the directory's own.
    Listed(u64),
    /// It was only there for the keys below it.
    Above(u64),
}

/// Removes the directories `ids` and their ancestors while they are empty, transient and without settings. Goes up
/// level by level, because each test for emptiness skips all entries that this command has removed there.
pub(crate) fn prune(
    apply: &mut Apply<'_>,
    root: &DirRef,
    emptied: BTreeSet<Emptied>,
) -> Result<()> {
    let (volume, bucket) = (root.volume(), root.bucket());
    let dir = |parent_id| DirRef { parent_id, ..*root };
    let (mut ids, mut listed) = (BTreeSet::new(), BTreeSet::new());
    for it in emptied {
        let (Emptied::Listed(id) | Emptied::Above(id)) = it;
        ids.insert(id);
        listed.extend((it == Emptied::Listed(id)).then_some(id));
    }
    while !ids.is_empty() {
        for id in std::mem::take(&mut ids) {
            if id != root.parent_id
                && let Some(location) =
                    namespace::directory_location(apply, volume, bucket, ObjectId(id))?
                && implied::is_transient(&namespace::directory(apply, &dir(id))?.row)
                && namespace::is_empty(apply, &dir(id))?
                && !implied::has_settings(apply, &dir(id), &location)?
            {
                if listed.contains(&id) {
                    // It goes as a key, and so has an event.
                    let row = namespace::directory(apply, &dir(id))?.row;
                    implied::keep(apply, &dir(id), &row)?;
                }
                let above = dir(location.parent_id);
                detach_directory(apply, &above, &location.name, ObjectId(id))?;
                ids.insert(location.parent_id);
            }
        }
    }
    Ok(())
}
