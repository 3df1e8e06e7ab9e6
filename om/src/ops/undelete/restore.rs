//! Undelete: gives kept entries a name again. It replaces nothing.
//!
//! A file keeps its object id. A directory gets a new one: the change log omits the content of a recursively deleted
//! directory, and the kernel of a mount never revives one. The entry of the old directory stays while entries below it
//! need it for their rights.

use std::collections::BTreeMap;

use bytes::Bytes;
use ozone_om_schema::{FileId, InodeKey, KeptFileKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    BucketRow, CreateRequest, DirRef, InodeKind, InodeRef, InodeRow, KeptFileRow, Quota, QuotaMode,
};
use ozone_proto::om::Status;
use ozone_proto::undelete::{UndeleteRequest, UndeleteResponse};
use ozone_proto::version::VersionId;

use super::ancestry::{Ancestry, find_marker};
use super::{Stop, check_count, for_each, normalized, prefix_below, skip};
use crate::access::controls::Controls;
use crate::access::kept_files::FormerName;
use crate::access::privileged_attributes::drop_privileges;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::ops::draft;
use crate::ops::inode::{create, link};
use crate::ops::operation::{
    ContentAccess, Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::quota::set_property::{limit_bucket, store_directory_quota};
use crate::state::apply::Apply;
use crate::state::content::packing_queue;
use crate::state::content::write_lease::WriteLease;
use crate::state::namespace::{self, bucket_layout, kept_files, markers, prefixes, versions};
use crate::state::target::Target;
use crate::state::{journal, limits, mirror};
use crate::store::layout_version::Feature;
use crate::tables;

impl Operation for UndeleteRequest {
    type Reply = UndeleteResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Undelete.layout(),
        // A mount may drop its buffered writes to a file that it takes for deleted.
        content: Some(ContentAccess::All),
        ..Verb::write(Access::Right(Right::Enter), RowBound::Limited, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        let (volume, bucket) = (&self.volume, &self.bucket);
        targets.need(Right::Enter, Target::BucketMetadata(volume, bucket));
        targets.name(Target::Key(volume, bucket, &self.path));
        if !self.to.is_empty() {
            targets.name(Target::Key(volume, bucket, &self.to));
        }
        if self.quota_of != 0 {
            targets.name(Target::Bucket(volume, bucket));
        }
    }
}

impl WriteOperation for UndeleteRequest {
    fn validate(&self) -> Result<()> {
        check_count(&self.names)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if self.quota_of == 0 {
            return Ok(());
        }
        let (volume, bucket, id) = (self.volume.clone(), self.bucket.clone(), self.quota_of);
        let found = ctx.leader.read(move |rows| {
            let root = namespace::root_of(rows, &volume, &bucket)?;
            kept_files::directory(rows, &root, ObjectId(id))
        });
        // A limit slows all mounts of the bucket, so the caller's word does not suffice.
        if found.await?.is_none_or(|(_, entry)| entry.quota.is_none()) {
            self.quota_of = 0;
            return Ok(());
        }
        limit_bucket(
            ctx,
            (&self.volume, &self.bucket),
            true,
            QuotaMode::Directories,
        )
        .await
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = namespace::bucket(apply, &self.volume, &self.bucket)?;
        let root = namespace::bucket_root(&bucket);
        mirror::check_writable(apply, &root)?;
        let (top, to) = (normalized(&root, &self.path), normalized(&root, &self.to));
        let mut restore = Restore {
            root,
            bucket,
            to: Some(to).filter(|it| !it.is_empty() && *it != top),
            top: &top,
            may_set_quotas: self.quota_of != 0,
            quota_of: 0,
            filled: BTreeMap::new(),
        };
        let (mut ancestry, mut last) = (Ancestry::default(), None);
        let progress = for_each(apply, (&root, &top), &self.names, |apply, key, entry| {
            ancestry.find(apply, &root, entry)?;
            apply.command.count_items_read(ancestry.cost(key));
            last = Some(key.clone());
            restore.entry(apply, (key, entry), &ancestry)
        })?;
        restore.drop_empty_directories(apply, last.as_ref())?;
        Ok(UndeleteResponse {
            progress: Some(progress),
            quota_of: restore.quota_of,
        })
    }
}

/// The state of one command.
struct Restore<'a> {
    root: DirRef,
    /// As it was before the command.
    bucket: BucketRow,
    top: &'a [u8],
    /// The path that takes the place of `top`, if that is another.
    to: Option<Vec<u8>>,
    may_set_quotas: bool,
    /// The directory at which the command has paused, or 0.
    quota_of: u64,
    /// The entries of the directories that have a live counterpart, by their paths and ids.
    filled: BTreeMap<(Vec<u8>, u64), KeptFileKey>,
}

/// A free name, which the caller may create.
type Name<'a> = (&'a DirRef, &'a [u8]);

impl Restore<'_> {
    /// Returns false for a directory that exists.
    fn entry(
        &mut self,
        apply: &mut Apply<'_>,
        (key, entry): (&KeptFileKey, &KeptFileRow),
        ancestry: &Ancestry,
    ) -> Result<bool, Stop> {
        let root = self.root;
        let mut row = kept_files::inode(apply, &root, entry)?;
        self.check_source(apply, (key, entry), ancestry, &row)
            .map_err(skip)?;
        let path = self.destination(&key.path.0);
        let (dir, name) = match root.is_object_store() {
            true => {
                self.check_hides_no_key(apply, &path, (entry, &row))?;
                self.restore_markers(apply, &path, (entry, &row))?;
                (root, &path[..])
            }
            false => self.restore_parents(apply, (&key.path.0, &path), (entry, &row), ancestry)?,
        };
        if namespace::is_dir(&row) {
            let is_missing = namespace::subdirectory_id(apply, &dir, name)?.is_none();
            if is_missing {
                // S3 makes a directory implicit when it deletes it. Without content, it must have been explicit.
                let below = KeptFileKey::with_prefix(&root, &prefix_below(&key.path.0));
                row.implied = row.implied && tables::KEPT_FILE.any(apply, &below)?;
                self.copy_directory(apply, (&dir, name), &row, entry.quota)?;
            }
            self.note_filled(key);
            return Ok(is_missing);
        }
        check_name(apply, (&dir, name)).map_err(skip)?;
        match row.nlink {
            0 => self.revive(apply, (&dir, name), (key, entry), &row)?,
            _ => {
                let source = self.reference(&row);
                link::add_name(apply, &source, dir, name, JournalOperation::Undelete)
                    .map_err(skip)?;
                kept_files::purge(apply, &root, key)?;
            }
        }
        Ok(true)
    }

    fn reference(&self, row: &InodeRow) -> InodeRef {
        InodeRef::of(self.root, b"", row)
    }

    /// Refuses unless the caller may take the inode `row` from its former name.
    fn check_source(
        &self,
        apply: &Apply<'_>,
        (key, entry): (&KeptFileKey, &KeptFileRow),
        ancestry: &Ancestry,
        row: &InodeRow,
    ) -> Result<()> {
        let is_linked = row.nlink > 0 && !namespace::is_dir(row);
        if let Some(principal) = &apply.command.principal {
            let name = ancestry.name(&self.root, key);
            principal.check_kept_read(name, row, apply)?;
            // Any reader could otherwise take the file away from its owner.
            if self.to.is_some() {
                principal.check_kept_removal(Right::Move, name, row, apply)?;
            }
            // The other names of the inode protect the content that was written through them.
            if is_linked {
                let inode = self.reference(row);
                principal.check_need(Right::Read, Target::Inode(Some(&inode)), None, apply)?;
            } else if row.data_version > key.order().index
                && let Some(orphan) =
                    tables::ORPHAN.get(apply, &InodeKey::of(&self.root, row.id()))?
                && orphan.last_parent != entry.parent_id
            {
                let detached = FormerName {
                    directories: None,
                    ..name
                };
                principal.check_kept_read(detached, row, apply)?;
            }
        }
        let caller = &apply.command.caller;
        if (row.kind(), row.rdev) != (InodeKind::CharDevice, 0) {
            caller.check_new(row.kind())?;
        }
        // As with Linux's `protected_hardlinks`.
        if is_linked && caller.ordinary && row.owner != caller.user {
            let mut plain = row.clone();
            drop_privileges(&mut plain);
            if plain != *row {
                let message = "it is another user's privileged program: ask its owner";
                return Err(OmError::refused(Status::PermissionDenied, message));
            }
        }
        Ok(())
    }

    fn destination(&self, path: &[u8]) -> Vec<u8> {
        match (&self.to, path.strip_prefix(&prefix_below(self.top)[..])) {
            (None, _) => path.to_vec(),
            (Some(to), None) => to.clone(),
            (Some(to), Some(rest)) => [&prefix_below(to), rest].concat(),
        }
    }

    /// Returns the directory and the name of `path`. A missing directory gets the attributes of its counterpart above `former`.
    fn restore_parents<'p>(
        &mut self,
        apply: &mut Apply<'_>,
        (former, path): (&[u8], &'p [u8]),
        (entry, row): (&KeptFileRow, &InodeRow),
        ancestry: &Ancestry,
    ) -> Result<(DirRef, &'p [u8]), Stop> {
        let depth = |path: &[u8]| path.iter().filter(|it| **it == b'/').count();
        let (depth_before, depth_now) = (depth(former), depth(path));
        if depth_now >= limits::MAX_DEPTH {
            return Err(skip(namespace::too_deep()));
        }
        let above_top = self.to.as_deref().map_or(0, depth);
        let (mut dir, mut names) = (self.root, path.split(|it| *it == b'/'));
        let last = names.next_back().unwrap_or_default();
        for (at, name) in names.enumerate() {
            let counterpart = (at + depth_before)
                .checked_sub(depth_now)
                .filter(|_| at >= above_top && ancestry.has_depth(depth_before));
            let deleted = counterpart.and_then(|it| ancestry.entries[it].as_ref());
            dir.parent_id = match (namespace::subdirectory_id(apply, &dir, name)?, counterpart) {
                (Some(id), Some(it)) => {
                    check_successor(
                        apply,
                        (&dir, name),
                        Former::Known(&ancestry.directories[it]),
                    )?;
                    id
                }
                (Some(id), None)
                    if at >= above_top && at + 1 == depth_now && id != entry.parent_id =>
                {
                    check_successor(apply, (&dir, name), Former::Above(row))?;
                    id
                }
                (Some(id), _) => id,
                (None, _) if at < above_top => {
                    let name = String::from_utf8_lossy(name);
                    let message =
                        format!("the directory {name} of the new path does not exist: create it");
                    return Err(OmError::refused(Status::DirectoryNotFound, message).into());
                }
                (None, Some(it)) => {
                    let quota = deleted.and_then(|(_, quota)| *quota);
                    self.copy_directory(apply, (&dir, name), &ancestry.directories[it], quota)?
                }
                (None, None) => create_private_directory(apply, (&dir, name))?,
            };
            if let Some((key, _)) = deleted {
                self.note_filled(key);
            }
        }
        Ok((dir, last))
    }

    /// Refuses a path whose directory would hide a key of that name from mounts. S3 may have both `a` and `a/b`, so an older
    /// key is no obstacle for the keys that no mount has created a directory for.
    fn check_hides_no_key(
        &self,
        apply: &Apply<'_>,
        path: &[u8],
        (entry, row): (&KeptFileRow, &InodeRow),
    ) -> Result<(), Stop> {
        let has_escapes = apply.command.layout.has(Feature::EscapedNames);
        for (depth, prefix) in markers::prefixes(path).enumerate() {
            let name = markers::above(prefix);
            // The key before an empty part, as in `a//b`, is the marker of a directory.
            if has_escapes && name.ends_with(b"/") {
                continue;
            }
            // A directory further up says nothing about this prefix.
            let mut own = entry
                .markers
                .iter()
                .skip(if has_escapes { depth } else { 0 });
            let has_directory = markers::is_directory(path, row) || own.any(|it| *it != 0);
            if let Some(live) = namespace::child(apply, &self.root, name)?
                && (has_directory || self.to.is_some() || !live.row.predates(entry))
                && !prefixes::has_names(apply, &self.root, prefix, None)?
            {
                return Err(skip(taken(name)));
            }
        }
        Ok(())
    }

    /// Gives a key of an object store the markers that have protected it, or copies of them.
    fn restore_markers(
        &self,
        apply: &mut Apply<'_>,
        path: &[u8],
        (entry, row): (&KeptFileRow, &InodeRow),
    ) -> Result<(), Stop> {
        let root = &self.root;
        let above_top = self
            .to
            .as_deref()
            .map_or(0, |to| markers::prefixes(markers::above(to)).count());
        let all = Vec::from_iter(markers::prefixes(markers::above(path)).skip(above_top));
        // The old and the new path have their last directories in common.
        let ids = entry.markers.iter().rev();
        for (prefix, id) in all.into_iter().rev().zip(ids).rev().filter(|it| *it.1 != 0) {
            let marker = find_marker(apply, root, *id)?;
            let former = marker.as_ref().map_or(Former::Above(row), Former::Known);
            if namespace::entry(apply, root, prefix)?.is_some() {
                check_successor(apply, (root, prefix), former)?;
                continue;
            }
            let kept =
                tables::KEPT_FILE.scan(apply, &KeptFileKey::of_path(root, prefix), usize::MAX)?;
            match (kept.iter().find(|it| it.1.object_id == *id), &marker) {
                (Some((key, kept)), Some(marker)) => {
                    check_name(apply, (root, prefix)).map_err(skip)?;
                    self.revive(apply, (root, prefix), (key, kept), marker)?;
                }
                _ => self.copy_marker(apply, prefix, former)?,
            }
        }
        Ok(())
    }

    /// Creates the marker `prefix` with the rights of `former`, unless that would put other keys under them.
    fn copy_marker(
        &self,
        apply: &mut Apply<'_>,
        prefix: &[u8],
        former: Former<'_>,
    ) -> Result<(), Stop> {
        let root = &self.root;
        if prefixes::has_names(apply, root, prefix, None)? {
            let prefix = String::from_utf8_lossy(prefix);
            let message = format!("the directory {prefix} is no longer private: use --to");
            return match former.is_open() {
                true => Ok(()),
                false => Err(skip(OmError::refused(Status::PermissionDenied, message))),
            };
        }
        check_name(apply, (root, prefix)).map_err(skip)?;
        let caller = &apply.command.caller;
        let rights = match former {
            Former::Known(marker) => marker.clone(),
            Former::Above(_) => InodeRow {
                mode: 0o700,
                uid: caller.uid,
                gid: caller.gid,
                owner: caller.user.clone(),
                ..InodeRow::default()
            },
        };
        let now = apply.time_ns;
        let row = InodeRow {
            version: namespace::ROW_VERSION,
            object_id: apply.next_id()?,
            kind: InodeKind::File.into(),
            nlink: 1,
            mode: rights.mode,
            uid: rights.uid,
            gid: rights.gid,
            owner: rights.owner,
            acls: rights.acls,
            xattrs: rights.xattrs,
            follows_parent: rights.follows_parent,
            kept: rights.kept,
            update_id: apply.index,
            data_version: apply.index,
            atime_ns: now,
            btime_ns: now,
            ctime_ns: now,
            mtime_ns: now,
            ..InodeRow::default()
        };
        self.install(apply, (root, prefix), row)
    }

    /// Returns the id of the copy.
    fn copy_directory(
        &mut self,
        apply: &mut Apply<'_>,
        (dir, name): Name<'_>,
        former: &InodeRow,
        quota: Option<Quota>,
    ) -> Result<u64, Stop> {
        check_name(apply, (dir, name)).map_err(skip)?;
        if quota.is_some() && !self.may_set_quotas {
            self.quota_of = former.object_id;
            return Err(Stop::Pause);
        }
        let mut row = InodeRow {
            object_id: apply.next_id()?,
            nlink: 2,
            update_id: apply.index,
            data_version: apply.index,
            ctime_ns: apply.time_ns,
            attribute_stamp: None,
            ..former.clone()
        };
        Controls::of(&self.bucket).drop_blocked(&mut row);
        create::insert_entry(apply, dir, name, &mut row)?;
        journal::record(apply, JournalOperation::Undelete, (dir, name), &row)?;
        if let Some(quota) = quota {
            // Earlier steps have changed the bucket's row.
            let bucket = namespace::bucket(apply, &self.bucket.volume, &self.bucket.name)?;
            let location =
                namespace::directory_location(apply, dir.volume(), dir.bucket(), row.id())?
                    .ok_or_else(|| refuse::no_directory(row.object_id))?;
            store_directory_quota(apply, bucket, (row.id(), location), quota)?;
        }
        Ok(row.object_id)
    }

    /// Names a file that has no other name.
    fn revive(
        &self,
        apply: &mut Apply<'_>,
        (dir, name): Name<'_>,
        (key, entry): (&KeptFileKey, &KeptFileRow),
        kept: &InodeRow,
    ) -> Result<(), Stop> {
        markers::check_claim(apply, dir, name, kept).map_err(skip)?;
        let mut row = self.take(apply, name, key, kept)?;
        if row.hsync_client != 0 && WriteLease::find(apply, FileId::of(dir, &row))?.is_none() {
            row.hsync_client = 0;
        }
        // Snapshot diffs must tell it from the other files that its key has had. Nor can they follow it out of a
        // recursively deleted directory.
        if entry.is_replaced || self.to.is_some() || dir.parent_id != entry.parent_id {
            row.first_object_id = apply.next_id()?;
        }
        row.is_rewritten = false;
        self.install(apply, (dir, name), row)
    }

    /// Gives a file its name.
    fn install(
        &self,
        apply: &mut Apply<'_>,
        (dir, name): Name<'_>,
        mut row: InodeRow,
    ) -> Result<(), Stop> {
        Controls::of(&self.bucket).drop_blocked(&mut row);
        if apply.command.caller.ordinary && !markers::is_directory(name, &row) {
            drop_privileges(&mut row);
        }
        if self.bucket.object_lock.is_some() && row.kind() == InodeKind::File {
            row.lock.get_or_insert_default();
        }
        packing_queue::update_location(apply, dir, name, &row)?;
        if dir.is_object_store() {
            row.has_moved = true;
            // Mounts must not take it for the directory that they have removed.
            if row.is_from_mkdir {
                row.btime_ns = apply.time_ns;
            }
            draft::install(apply, dir, name, &mut row, None)?;
            apply.touch_directory(dir, 0)?;
        } else {
            create::insert_entry(apply, dir, name, &mut row)?;
        }
        Ok(journal::record(
            apply,
            JournalOperation::Undelete,
            (dir, name),
            &row,
        )?)
    }

    /// Removes the entry, and returns the inode for its name. A mount publishes no write to an object that it has open
    /// without a name, so such an object stays unlinked, and a copy comes back.
    fn take(
        &self,
        apply: &mut Apply<'_>,
        name: &[u8],
        key: &KeptFileKey,
        kept: &InodeRow,
    ) -> Result<InodeRow, Stop> {
        let orphan = tables::ORPHAN.get(apply, &InodeKey::of(&self.root, kept.id()))?;
        let is_open = orphan.is_some_and(|it| !it.sessions.is_empty());
        if !self.root.is_object_store() || !is_open || name.ends_with(b"/") {
            return Ok(kept_files::take(apply, &self.root, key)?);
        }
        let id = apply.next_id()?;
        let copy = draft::copy(apply, &self.root, (name, id), kept)?;
        kept_files::purge(apply, &self.root, key)?;
        Ok(InodeRow {
            nlink: 1,
            ctime_ns: apply.time_ns,
            update_id: apply.index,
            origin_id: 0,
            first_object_id: 0,
            object_version: None,
            ..copy
        })
    }

    fn note_filled(&mut self, key: &KeptFileKey) {
        let id = (key.path.0.clone(), key.order().sequence);
        self.filled.entry(id).or_insert_with(|| key.clone());
    }

    /// Drops the entries of the restored directories below which nothing is kept. `last` is the entry that was tried last.
    fn drop_empty_directories(
        &self,
        apply: &mut Apply<'_>,
        last: Option<&KeptFileKey>,
    ) -> Result<()> {
        for ((path, _), key) in self.filled.iter().rev() {
            let prefix = prefix_below(path);
            let below = || KeptFileKey::with_prefix(&self.root, &prefix);
            let last = last.filter(|it| it.path.0.starts_with(&prefix));
            // The first scan spares most commands the tombstones of all earlier ones.
            if !tables::KEPT_FILE.any(apply, &below().after(last))?
                && !tables::KEPT_FILE.any(apply, &below())?
            {
                kept_files::purge(apply, &self.root, key)?;
            }
        }
        Ok(())
    }
}

/// Refuses a name that is invalid or taken, or that the caller may not create.
fn check_name(apply: &Apply<'_>, (dir, name): Name<'_>) -> Result<()> {
    bucket_layout::of(dir).check_new_name(dir, name)?;
    if let Some(principal) = &apply.command.principal {
        let name = Bytes::copy_from_slice(name);
        principal.check_need(Right::Create, Target::Entry(Some(dir), &name), None, apply)?;
    }
    // While versioning is suspended, a new object takes the place of the null version.
    let has_null_version = versions::setting(apply, dir)?.is_some_and(|it| !it.enabled)
        && versions::find(apply, dir, name, VersionId::Null)?
            .is_some_and(|it| !it.row.is_delete_marker());
    if has_null_version || namespace::entry(apply, dir, name)?.is_some() {
        return Err(taken(name));
    }
    Ok(())
}

fn taken(name: &[u8]) -> OmError {
    let name = String::from_utf8_lossy(name);
    let message = format!("{name} exists: choose another path with --to");
    OmError::refused(Status::FileAlreadyExists, message)
}

/// Stands in for a directory whose rights are unknown, and returns its id.
fn create_private_directory(apply: &mut Apply<'_>, (dir, name): Name<'_>) -> Result<u64, Stop> {
    check_name(apply, (dir, name)).map_err(skip)?;
    let request = CreateRequest {
        dir: Some(*dir),
        name: name.to_vec().into(),
        kind: InodeKind::Directory.into(),
        mode: 0o700,
        uid: apply.command.caller.uid,
        gid: apply.command.caller.gid,
        ..Default::default()
    };
    let created = create::apply(&request, apply)?.inode.and_then(|it| it.row);
    Ok(created.ok_or_else(|| refuse::not_found(name))?.object_id)
}

/// A directory that a kept file has been in.
#[derive(Clone, Copy)]
enum Former<'a> {
    Known(&'a InodeRow),
    /// A forgotten one above this file. It counts as private, and as its owner's.
    Above(&'a InodeRow),
}

impl Former<'_> {
    fn is_open(self) -> bool {
        matches!(self, Self::Known(row) if row.mode & 0o005 == 0o005)
    }
}

/// Refuses the directory `name` as the successor of the private directory `former`, if a third user owns it. Bob could
/// otherwise take the name of Ann's deleted or renamed directory, and wait for her files.
fn check_successor(
    apply: &Apply<'_>,
    (dir, name): Name<'_>,
    former: Former<'_>,
) -> Result<(), Stop> {
    let Some(live) = namespace::entry(apply, dir, name)? else {
        return Ok(());
    };
    let (Former::Known(row) | Former::Above(row)) = former;
    let is_trusted = [&row.owner, &apply.command.caller.user].contains(&&live.row.owner);
    if is_trusted || former.is_open() {
        return Ok(());
    }
    let (name, owner) = (String::from_utf8_lossy(name), &live.row.owner);
    let message = format!(
        "the private directory {name} now belongs to {owner}: name this file itself, with --to"
    );
    Err(skip(OmError::refused(Status::PermissionDenied, message)))
}
