//! Unlink: removes an entry. With `directory`, removes an empty directory, bucket or volume.

use ozone_model::prefixes::directory_id;
use ozone_om_schema::ChildKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow, UnlinkRequest, UnlinkResponse};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Leasable;
use crate::ops::draft;
use crate::ops::operation::{
    LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::{bucket, volume};
use crate::state::apply::{Apply, without_location};
use crate::state::journal;
use crate::state::namespace::{self, Level, Slot, StoredInode, kept_files, unlink};
use crate::state::target::Target;
use crate::state::unfinished;
use crate::state::usage;
use crate::store::layout_version::Feature;
use crate::tables;

impl Operation for UnlinkRequest {
    type Reply = UnlinkResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        ..Verb::write(Access::Right(Right::Delete), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Entry(self.dir.as_ref(), &self.name));
    }

    fn plan(&self) -> Plan {
        Plan {
            effects: LeaseEffects::system_call_in(self.dir),
            ..Self::VERB.plan()
        }
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.parent))
    }
}

impl WriteOperation for UnlinkRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let removed = ctx.leader.child(self.dir, self.name.to_vec()).await?;
        self.holders = ctx.begin_unlink(removed);
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if reply.is_some() {
            end_delegation(self, leader);
        }
        Ok(())
    }
}

/// Follows the removal of a directory. In an object store, the next one of that path has the same id, and another mount may
/// create it in memory.
pub(super) fn end_delegation(request: &UnlinkRequest, leader: &Leader) {
    if let Some(root) = request
        .dir
        .filter(|it| request.directory && it.is_object_store())
    {
        leader
            .grants
            .end_delegation(directory_id(root.bucket_id, &request.name));
    }
}

pub fn apply(request: &UnlinkRequest, apply: &mut Apply<'_>) -> Result<UnlinkResponse> {
    unfinished::finish_at(apply, request.dir, &request.name, request.finished_id)?;
    // The content of a hard link may move to a full directory.
    apply.usage.is_exempt = true;
    let dir = *namespace::dir_of(request.dir.as_ref())?;
    if draft::applies(apply, &dir) {
        return draft::names::unlink(request, &dir, apply);
    }
    namespace::directory(apply, &dir)?;
    let found = namespace::child(apply, &dir, &request.name)?
        .ok_or_else(|| refuse::not_found(&request.name))?;
    let id = found.row.object_id;
    if request.object_id != 0 && request.object_id != id {
        return Err(refuse::stale(request.object_id));
    }
    check_kind(request.directory, &found)?;
    if request.directory {
        let parent = remove_directory(apply, &dir, &request.name, &found)?;
        return Ok(UnlinkResponse {
            object_id: id,
            nlink: 0,
            parent: without_location(parent),
        });
    }
    if let Slot::Bucket { volume, bucket } = &found.slot {
        // A bucket that is not a directory is a bucket link.
        bucket::delete::delete(apply, volume, bucket)?;
        let parent = namespace::directory(apply, &dir)?.row;
        return Ok(UnlinkResponse {
            object_id: id,
            nlink: 0,
            parent: without_location(parent),
        });
    }
    let row = unlink::drop_name(apply, &dir, &request.name, found, request.holders.as_ref())?;
    let parent = apply.touch_directory(&dir, 0)?;
    Ok(UnlinkResponse {
        object_id: id,
        nlink: row.nlink,
        parent: without_location(parent),
    })
}

pub(crate) fn check_kind(directory: bool, found: &StoredInode) -> Result<()> {
    match (directory, namespace::is_dir(&found.row)) {
        (true, false) => Err(OmError::refused(
            Status::NotADirectory,
            "it is not a directory",
        )),
        (false, true) => Err(OmError::refused(Status::IsADirectory, "it is a directory")),
        _ => Ok(()),
    }
}

/// Removes an empty directory, and returns the parent's new row.
fn remove_directory(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    found: &StoredInode,
) -> Result<InodeRow> {
    match (&found.slot, namespace::level(dir)) {
        (Slot::Volume(volume), _) => {
            volume::delete::delete(apply, volume)?;
            Ok(namespace::directory(apply, dir)?.row)
        }
        (Slot::Bucket { volume, bucket }, _) => {
            let row = namespace::bucket_entry(apply, volume, bucket)?;
            // First, so that the reason for a bucket with entries is that it is not empty.
            bucket::delete::delete(apply, volume, bucket)?;
            check_nothing_recoverable(apply, &row)?;
            Ok(namespace::directory(apply, dir)?.row)
        }
        (_, Level::Bucket { .. }) => {
            let inside = DirRef {
                parent_id: found.row.object_id,
                ..*dir
            };
            if !namespace::is_empty(apply, &inside)? {
                let message = format!("{} is not empty", String::from_utf8_lossy(name));
                return Err(OmError::refused(Status::DirectoryNotEmpty, message));
            }
            detach_directory(apply, dir, name, found.row.id())
        }
        _ => Err(refuse::invalid("not a directory that can be removed")),
    }
}

/// Refuses the last step of an `rm -rf` of a bucket, which would free all the files that it has just deleted. The users of
/// other interfaces ask for the deletion of a bucket as such.
fn check_nothing_recoverable(apply: &Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let is_guarded = apply.command.session != 0
        && apply.command.layout.has(Feature::KeptBuckets)
        && bucket.undelete.is_some();
    if !is_guarded || usage::kept::of_bucket(apply, bucket.id())?.names == 0 {
        return Ok(());
    }
    let path = format!("/{}/{}", bucket.volume, bucket.name);
    let message = format!(
        "Bucket {path} has recoverable files: restore them with `ozone undelete {path}`, or delete them for good with `ozone sh bucket delete {path}`"
    );
    Err(OmError::refused(Status::BucketNotEmpty, message))
}

/// Removes the entry of a directory that the caller has found empty. Returns the parent's new row.
pub fn detach_directory(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    id: ObjectId,
) -> Result<InodeRow> {
    detach_tree(apply, (dir, name), id, false)
}

/// Like [`detach_directory`], for a directory that `has_entries` or not. The caller must queue its entries for the purge.
pub fn detach_tree(
    apply: &mut Apply<'_>,
    (dir, name): (&DirRef, &[u8]),
    id: ObjectId,
    has_entries: bool,
) -> Result<InodeRow> {
    if let Some(removed) = namespace::subdirectory(apply, dir, name)? {
        journal::record_removed_directory(apply, (dir, name), &removed, has_entries)?;
        kept_files::add_directory(apply, (dir, name), &removed, |_| Ok(has_entries))?;
    }
    apply.delete(tables::DIRECTORY, &ChildKey::of(dir, name));
    let below = usage::limits::remove_directory(apply, dir, id)?;
    namespace::locations::remove(apply, id, dir);
    apply.name_changed(dir, name);
    apply.inode_changed(id.0);
    apply.account(dir, -(usage::of_name(true) + below));
    apply.touch_directory(dir, -1)
}
