//! The files that mounts are writing. The journal announces such a file once, when its mount has finished it.
//!
//! Suppose that a program writes a file, and calls fsync three times. The first commit leaves a *mark* for the session, and the
//! others find it. After the close, the mount finishes the file: one command removes the mark and records the WRITE. So a
//! repeated report, or a close without a change, finds no mark and has no effect. The marks of a mount that has died tell the
//! leader what to announce in its place.
//!
//! In a bucket with a default retention, the mark then stays and *awaits the lock*, which the leader starts a few seconds later.
//! Programs such as rsync set the time and the final name of a file after its close, and a lock would refuse both.
//!
//! A mark is a row of its own, so it invalidates no cache, and no snapshot, copy or mirror inherits it.

use ozone_common::ids::SessionId;
use ozone_om_schema::{FileId, UnfinishedKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRef, InodeRow, UnfinishedRow};

use crate::error::{Result, unless_refused};
use crate::state::apply::Apply;
use crate::state::namespace::{self, Slot, links};
use crate::state::{journal, object_lock};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Most hard links under which one change is announced. It bounds the cost of a small write.
const MAX_LINKS: usize = 64;

/// Whether the WRITE of the file `row` in the bucket of `dir` is still to come.
pub fn is_unfinished(rows: &impl Rows, dir: &DirRef, row: &InodeRow) -> Result<bool> {
    let marks = UnfinishedKey::of_file(FileId::of(dir, row));
    let marks = tables::UNFINISHED.scan(rows, &marks, usize::MAX)?;
    Ok(row.hsync_client != 0 || marks.iter().any(|(_, it)| !it.awaits_lock))
}

/// Whether the WRITE or the lock of the file is still to come.
pub(crate) fn has_mark(rows: &impl Rows, dir: &DirRef, row: &InodeRow) -> Result<bool> {
    tables::UNFINISHED.any(rows, &UnfinishedKey::of_file(FileId::of(dir, row)))
}

/// Returns the key of the session's mark on `file`, or `None` if the command keeps no marks.
fn key_of(apply: &Apply<'_>, file: &InodeRef, session: u64) -> Option<UnfinishedKey> {
    let is_kept = apply.command.layout.has(Feature::Journal) && !apply.is_trial();
    let bucket = file.dir.filter(|_| is_kept)?.bucket();
    Some(UnfinishedKey::new(
        ObjectId(file.object_id),
        bucket,
        SessionId(session),
    ))
}

/// Returns the user whose changes of `file` the session has not finished.
pub fn writer(apply: &Apply<'_>, session: u64, file: &InodeRef) -> Result<Option<String>> {
    let Some(key) = key_of(apply, file, session) else {
        return Ok(None);
    };
    Ok(tables::UNFINISHED.get(apply, &key)?.map(|it| it.user))
}

/// Follows the creation of a regular file, or a change of its content. Any other client than a mount has finished it with that.
/// `writer` is the user that the request names for its data, or an empty text.
pub fn on_change(apply: &mut Apply<'_>, file: &InodeRef, writer: &str) -> Result<()> {
    let command = apply.command;
    let (Some(key), Some(dir)) = (key_of(apply, file, command.session), file.dir) else {
        return Ok(());
    };
    if command.session == 0 {
        let found = named(apply, file)?;
        return announce(apply, found, None);
    }
    let old = tables::UNFINISHED.get(apply, &key)?;
    if old.is_none()
        && !journal::is_recording(apply, &dir)?
        && !object_lock::locks_finished_files(apply, &dir)?
    {
        return Ok(());
    }
    let user = match &old {
        _ if !writer.is_empty() => writer,
        // A mount sends some changes in its own name.
        Some(old) => &old.user,
        None => &command.caller.user,
    };
    let mark = UnfinishedRow {
        location: Some(file.clone()),
        since: old.as_ref().map_or(apply.index, |it| it.since),
        user: user.to_owned(),
        host: command.caller.host.clone(),
        awaits_lock: false,
    };
    if old.as_ref() != Some(&mark) {
        apply.put(tables::UNFINISHED, &key, &mark);
    }
    Ok(())
}

/// Announces `file` if the session has left it unfinished, and if it still has a name.
pub fn finish(apply: &mut Apply<'_>, session: u64, file: &InodeRef) -> Result<()> {
    let Some(key) = key_of(apply, file, session) else {
        return Ok(());
    };
    let Some(mark) = tables::UNFINISHED
        .get(apply, &key)?
        .filter(|it| !it.awaits_lock)
    else {
        return Ok(());
    };
    let found = match named(apply, file)? {
        None => published(apply, &mark)?,
        found => found,
    };
    match &found {
        Some((dir, ..)) if object_lock::locks_finished_files(apply, dir)? => {
            let waiting = UnfinishedRow {
                since: apply.index,
                awaits_lock: true,
                ..mark.clone()
            };
            apply.put(tables::UNFINISHED, &key, &waiting);
        }
        _ => apply.delete(tables::UNFINISHED, &key),
    }
    announce(apply, found, Some(&mark))
}

/// Starts the default retention of `file` if the mark of the session awaits that. Of several marks, the last one does so.
pub fn lock(apply: &mut Apply<'_>, session: u64, file: &InodeRef) -> Result<()> {
    let (Some(key), Some(dir)) = (key_of(apply, file, session), file.dir) else {
        return Ok(());
    };
    if !tables::UNFINISHED
        .get(apply, &key)?
        .is_some_and(|it| it.awaits_lock)
    {
        return Ok(());
    }
    apply.delete(tables::UNFINISHED, &key);
    match unless_refused(namespace::find(apply, file))? {
        Some(found) if !has_mark(apply, &dir, &found.row)? => {
            object_lock::on_finish(apply, &dir, found)
        }
        _ => Ok(()),
    }
}

/// Records a WRITE for the given name of a file, and then for its other hard links, because S3 shows each as a key.
/// If those are too many, the first entry says so, and its readers get a gap.
fn announce(
    apply: &mut Apply<'_>,
    found: Option<Named>,
    mark: Option<&UnfinishedRow>,
) -> Result<()> {
    let Some((dir, name, row)) = found else {
        return Ok(());
    };
    if row.nlink <= 1 {
        return journal::record_finished(apply, (&dir, &name), &row, mark, false);
    }
    let mut links = tables::LINK.scan_keys(apply, &FileId::of(&dir, &row).links(), MAX_LINKS)?;
    apply.command.count_items_read(links.len());
    links.retain(|it| (it.directory, &it.name) != (dir.parent(), &name));
    let omits_links =
        apply.command.layout.has(Feature::OmittedLinks) && links.len() + 1 < row.nlink as usize;
    let before = journal::end(apply, dir.bucket())?;
    let others = links
        .into_iter()
        .map(|it| (dir.with_parent(it.directory), it.name));
    for (dir, name) in std::iter::once((dir, name)).chain(others) {
        // A name in a deleted tree gets no entry.
        let is_marked = omits_links && journal::end(apply, dir.bucket())? == before;
        journal::record_finished(apply, (&dir, &name), &row, mark, is_marked)?;
    }
    Ok(())
}

/// Like [`finish`], for the file that the caller has finished just before it takes `name` from it. Accepts the id 0.
pub fn finish_at(apply: &mut Apply<'_>, dir: Option<DirRef>, name: &[u8], id: u64) -> Result<()> {
    if id == 0 {
        return Ok(());
    }
    let file = InodeRef {
        dir,
        name: name.to_vec().into(),
        object_id: id,
    };
    finish(apply, apply.command.session, &file)
}

/// A directory, a name in it, and its inode.
type Named = (DirRef, Vec<u8>, InodeRow);

/// Returns the file with a name under which all clients see it.
fn named(rows: &impl Rows, file: &InodeRef) -> Result<Option<Named>> {
    let (Some(dir), Some(found)) = (file.dir, unless_refused(namespace::find(rows, file))?) else {
        return Ok(None);
    };
    Ok(match found.slot {
        Slot::Key { dir, name } => Some((dir, name, found.row)),
        _ => links::current_name(rows, file, &found)?
            .map(|(parent, name)| (dir.with_parent(parent), name, found.row)),
    })
}

/// Returns the object that an fsync has published, if the file has become a draft again since.
fn published(rows: &impl Rows, mark: &UnfinishedRow) -> Result<Option<Named>> {
    let (file, root) = namespace::ref_of(mark.location.as_ref())?;
    if !root.is_object_store() {
        return Ok(None);
    }
    let object = unless_refused(namespace::child(rows, root, &file.name))?.flatten();
    let is_own = |it: &InodeRow| it.public_id() == file.object_id && it.data_version >= mark.since;
    let object = object.map(|it| it.row).filter(is_own);
    Ok(object.map(|row| (*root, file.name.to_vec(), row)))
}
