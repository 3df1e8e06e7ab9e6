//! Records changes. Each function follows its change, and gets the inode as it is afterwards.

use ozone_model::acl;
use ozone_om_schema::{BucketKey, FileId, InodeKey};
use ozone_proto::journal::{JournalEntry, JournalKind, JournalOperation, WriteSource};
use ozone_proto::namespace::{
    AclEntry, BucketRow, DirRef, InodeKind, InodeRef, InodeRow, UnfinishedRow, XAttr,
};

use super::bounds;
use super::head::Head;
use super::tree::purged;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::namespace::{self, Slot, StoredInode, implied, links, paths};
use crate::state::unfinished::is_unfinished;
use crate::store::layout_version::Feature;
use crate::tables;

/// Most characters of an ETag, which the writer of a key chooses.
const MAX_ETAG: usize = 256;

/// A directory, and a name in it.
type Name<'a> = (&'a DirRef, &'a [u8]);

/// Records an operation on the inode `row`, which has or had the name `at`.
pub fn record(
    apply: &mut Apply<'_>,
    operation: JournalOperation,
    at: Name<'_>,
    row: &InodeRow,
) -> Result<()> {
    append(apply, operation, (at, None), row, |_| ())
}

/// Records the removal of a directory, and so of all that is below it if it `has_entries`.
pub fn record_removed_directory(
    apply: &mut Apply<'_>,
    at: Name<'_>,
    row: &InodeRow,
    has_entries: bool,
) -> Result<()> {
    let complete = |entry: &mut JournalEntry| entry.is_tree = has_entries;
    append(apply, JournalOperation::Delete, (at, None), row, complete)
}

/// Records finished content.
pub fn record_write(
    apply: &mut Apply<'_>,
    at: Name<'_>,
    row: &InodeRow,
    source: WriteSource,
) -> Result<()> {
    let complete = |entry: &mut JournalEntry| entry.set_source(source);
    append(apply, JournalOperation::Write, (at, None), row, complete)
}

/// Records new content of an existing file. That of a mount is in the name of the writer in its `mark`.
pub fn record_finished(
    apply: &mut Apply<'_>,
    at: Name<'_>,
    row: &InodeRow,
    mark: Option<&UnfinishedRow>,
    omits_links: bool,
) -> Result<()> {
    append(apply, JournalOperation::Write, (at, None), row, |entry| {
        entry.omits_links = omits_links;
        if let Some(mark) = mark {
            entry.user.clone_from(&mark.user);
            entry.host.clone_from(&mark.host);
            "mount".clone_into(&mut entry.interface);
        }
    })
}

/// Records an operation on the inode in `slot`, unless that has no name. Of several names, it takes that in `reference`.
pub fn record_at(
    apply: &mut Apply<'_>,
    operation: JournalOperation,
    (slot, reference): (&Slot, Option<&InodeRef>),
    row: &InodeRow,
) -> Result<()> {
    let root = |key: &InodeKey| DirRef::root(key.volume, key.bucket);
    match slot {
        Slot::Directory(key) | Slot::File(key) => {
            let dir = root(&key.directory()).with_parent(key.parent());
            record(apply, operation, (&dir, key.name()), row)
        }
        Slot::Key { dir, name } => record(apply, operation, (dir, name), row),
        Slot::Version(key) if operation == JournalOperation::Rights => {
            let name = row.noncurrent_key().unwrap_or_default();
            record(apply, operation, (&root(key), name), row)
        }
        // The object of a draft's key gets its rights too.
        Slot::Draft(key) if operation == JournalOperation::Rights => {
            let (root, name) = (root(key), &row.draft_key[..]);
            match namespace::child(apply, &root, name)? {
                Some(object) => record(apply, operation, (&root, name), &object.row),
                None => Ok(()),
            }
        }
        Slot::Inode(key) => {
            let found = StoredInode {
                slot: slot.clone(),
                row: row.clone(),
            };
            let named = match reference {
                Some(reference) => links::current_name(apply, reference, &found)?,
                None => links::first(apply, FileId::new(key.bucket, key.object))?,
            };
            named.map_or(Ok(()), |(parent, name)| {
                record(
                    apply,
                    operation,
                    (&root(key).with_parent(parent), &name),
                    row,
                )
            })
        }
        Slot::Bucket { volume, bucket } => {
            let found = tables::BUCKET.get(apply, &BucketKey::new(volume, bucket))?;
            found.map_or(Ok(()), |bucket| record_bucket_rights(apply, &bucket))
        }
        _ => Ok(()),
    }
}

/// The fields of an inode that decide about access.
#[derive(Debug, PartialEq)]
pub struct Rights {
    ids: [u32; 3],
    owner: String,
    native: Vec<AclEntry>,
    posix: Vec<XAttr>,
}

impl Rights {
    pub fn of(row: &InodeRow) -> Self {
        let posix = row.xattrs.iter().filter(|it| acl::is_acl(&it.name));
        Self {
            ids: [row.mode, row.uid, row.gid],
            owner: row.owner.clone(),
            native: row.acls.clone(),
            posix: posix.cloned().collect(),
        }
    }

    /// Records a change if `row` no longer has these rights; see [`record_at`].
    pub fn record_change(
        self,
        apply: &mut Apply<'_>,
        at: (&Slot, Option<&InodeRef>),
        row: &InodeRow,
    ) -> Result<()> {
        match self == Self::of(row) {
            true => Ok(()),
            false => record_at(apply, JournalOperation::Rights, at, row),
        }
    }
}

/// Records a new owner, ACL, policy or access control of the bucket itself.
pub fn record_bucket_rights(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let Some(row) = bucket
        .inode
        .as_ref()
        .filter(|_| !namespace::is_link(bucket))
    else {
        return Ok(());
    };
    let root = namespace::bucket_root(bucket);
    record(apply, JournalOperation::Rights, (&root, b""), row)
}

/// Records a key that has replaced the file `replaced_id`, or 0. That of an hsync is not finished yet.
pub fn record_upload(
    apply: &mut Apply<'_>,
    at: Name<'_>,
    (row, source): (&InodeRow, WriteSource),
    replaced_id: u64,
) -> Result<()> {
    let operation = match row.hsync_client {
        0 => JournalOperation::Write,
        _ => JournalOperation::Create,
    };
    append(apply, operation, (at, None), row, |entry| {
        entry.set_source(source);
        entry.replaced_id = replaced_id;
    })
}

/// Records a rename, which has `replaced` the inode of `to`.
pub fn record_rename(
    apply: &mut Apply<'_>,
    from: Name<'_>,
    to: Name<'_>,
    row: &InodeRow,
    replaced: Option<&InodeRow>,
) -> Result<()> {
    append(
        apply,
        JournalOperation::Rename,
        (from, Some(to)),
        row,
        |entry| set_replaced(entry, replaced),
    )
}

fn set_replaced(entry: &mut JournalEntry, replaced: Option<&InodeRow>) {
    if let Some(row) = replaced {
        entry.replaced_id = row.object_id;
        entry.set_replaced_kind(kind_of(row));
    }
}

fn kind_of(row: &InodeRow) -> JournalKind {
    match namespace::kind(row) {
        InodeKind::File => JournalKind::File,
        InodeKind::Directory => JournalKind::Directory,
        InodeKind::Symlink => JournalKind::Symlink,
        _ => JournalKind::Special,
    }
}

/// Records that two names have swapped their inodes. Each comes with its former one.
pub fn record_exchange(
    apply: &mut Apply<'_>,
    first: (Name<'_>, &InodeRow),
    second: (Name<'_>, &InodeRow),
) -> Result<()> {
    for ((from, row), (to, other)) in [(first, second), (second, first)] {
        let complete = |entry: &mut JournalEntry| {
            entry.is_exchange = true;
            // A reader that may see only this entry must learn that the other tree has gone.
            entry.is_tree |= namespace::is_dir(other);
            set_replaced(entry, Some(other));
        };
        append(
            apply,
            JournalOperation::Rename,
            (from, Some(to)),
            row,
            complete,
        )?;
    }
    Ok(())
}

/// Returns the journal of the bucket of `dir`, if the operation writes to it.
fn open(apply: &Apply<'_>, dir: &DirRef) -> Result<Option<Head>> {
    if apply.is_trial() || dir.bucket_id == 0 || !apply.command.layout.has(Feature::Journal) {
        return Ok(None);
    }
    bounds::open(apply, dir)
}

fn append(
    apply: &mut Apply<'_>,
    operation: JournalOperation,
    ((dir, name), to): (Name<'_>, Option<Name<'_>>),
    row: &InodeRow,
    complete: impl FnOnce(&mut JournalEntry),
) -> Result<()> {
    let Some(mut head) = open(apply, dir)? else {
        return Ok(());
    };
    let Some(path) = paths::of(apply, dir, name)? else {
        // A rename out of a deleted tree has no old path.
        let appearance = match namespace::is_dir(row) {
            true => JournalOperation::Create,
            false => JournalOperation::Link,
        };
        if matches!(
            operation,
            JournalOperation::Rename | JournalOperation::Delete
        ) {
            purged::remember(apply, dir, name, row)?;
        }
        let complete: fn(&mut JournalEntry) = |it| it.is_tree = it.kind() == JournalKind::Directory;
        return to.map_or(Ok(()), |to| {
            append(apply, appearance, (to, None), row, complete)
        });
    };
    let caller = &apply.command.caller;
    let mut entry = JournalEntry {
        time_ms: apply.time_ms(),
        user: apply.user().to_owned(),
        host: caller.host.clone(),
        interface: caller.interface.clone(),
        path: path.bytes.into(),
        is_shortened: path.is_shortened,
        parent_id: dir.parent_id,
        ..describe(operation, (dir, name), row)
    };
    if entry.kind() == JournalKind::File
        && matches!(operation, JournalOperation::Rename | JournalOperation::Link)
    {
        entry.is_unfinished = is_unfinished(apply, dir, row)?;
    }
    if let Some((dir, name)) = to {
        let path = paths::of(apply, dir, name)?.unwrap_or_default();
        (entry.new_path, entry.new_parent_id) = (path.bytes.into(), dir.parent_id);
        entry.is_shortened |= path.is_shortened;
    }
    entry.is_tree = entry.kind() == JournalKind::Directory
        && operation == JournalOperation::Rename
        && !namespace::is_empty(apply, &dir.with_parent(row.id()))?;
    complete(&mut entry);
    head.append(apply, &entry)?;
    head.store(apply);
    Ok(())
}

/// Returns the fields that come from the inode.
pub(super) fn describe(
    operation: JournalOperation,
    (dir, name): Name<'_>,
    row: &InodeRow,
) -> JournalEntry {
    use JournalOperation::{Delete, Link, Rename, Undelete, Write};
    // The marker of a directory is one key, and stands for nothing below it.
    let kind = match dir.is_object_store() && !name.is_empty() {
        true => JournalKind::File,
        false => kind_of(row),
    };
    let mut entry = JournalEntry {
        operation: operation.into(),
        kind: kind.into(),
        object_id: row.object_id,
        is_implied: kind == JournalKind::Directory && implied::is_transient(row),
        is_delete_marker: row.is_delete_marker(),
        ..JournalEntry::default()
    };
    if operation == Write {
        (entry.replaced_id, entry.replaced_kind) = (entry.object_id, entry.kind);
    }
    if row.object_version.is_some() {
        entry.version_id = row.version_id().to_string();
        entry.is_noncurrent =
            operation == JournalOperation::Rights && row.noncurrent_key().is_some();
    }
    let has_content = kind == JournalKind::File && !entry.is_delete_marker;
    if has_content && matches!(operation, Write | Rename | Link | Undelete | Delete) {
        entry.size = row.size;
        // A digest would confirm a guess of the content after its erasure.
        if !dir.bucket().is_gdpr() {
            entry.etag = etag::shown(row).chars().take(MAX_ETAG).collect();
        }
    }
    entry
}
