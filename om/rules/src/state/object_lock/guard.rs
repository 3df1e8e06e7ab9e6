//! Compares the rows before and after each operation, so that no verb can forget a lock.

use std::collections::{BTreeMap, HashSet};

use ozone_kv::{KeyCodec, Table};
use ozone_om_schema::InodeKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{InodeLock, InodeRow, Moment};
use ozone_proto::om::Status;
use ozone_proto::settings::RetentionMode;
use ozone_proto::version::VersionId;

use super::{forbids_redundancy, inside, is_in_use, refusal};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::limits::MAX_DEPTH;
use crate::state::{clock, namespace};
use crate::tables;

/// The name of a file, with its directory in a filesystem bucket.
type Path = (Option<InodeKey>, Vec<u8>);

struct File {
    path: Path,
    row: InodeRow,
}

/// The state of each changed file before and after the operation, as far as it has a lock field.
/// The key is its public id, and the time in its version id.
type Changes = BTreeMap<(u64, Option<u64>), [Option<File>; 2]>;

/// Refuses the operation if it violates a lock. Records its new locks in the directories above and in the clock.
pub(crate) fn settle(apply: &mut Apply<'_>) -> Result<()> {
    if !is_in_use(apply)? {
        return Ok(());
    }
    check_directories(apply)?;
    let mut changes = Changes::new();
    collect(apply, tables::FILE, &mut changes, |key, _| {
        (Some(key.directory()), key.name().to_vec())
    })?;
    collect(apply, tables::KEY, &mut changes, |key, _| {
        (None, key.name().to_vec())
    })?;
    collect(apply, tables::INODE, &mut changes, |_, row| {
        (None, row.noncurrent_key().unwrap_or_default().to_vec())
    })?;
    for [old, new] in changes.into_values() {
        if let Some(old) = &old {
            check_file(apply, old, new.as_ref())?;
        }
        let before = old.map(|it| it.row.object_lock()).unwrap_or_default();
        if let Some(new) = new.filter(|it| it.row.object_lock() != before) {
            record(apply, &before, &new)?;
        }
    }
    Ok(())
}

fn collect<K: KeyCodec>(
    apply: &Apply<'_>,
    table: Table<K, InodeRow>,
    changes: &mut Changes,
    path_of: impl Fn(&K, &InodeRow) -> Path,
) -> Result<()> {
    for (key, new) in apply.rows.changed_rows(table.name()) {
        let key = table.decode_key(key)?;
        let old = table.get(apply.rows.base(), &key)?;
        let new = new.map(|row| table.decode_value(row)).transpose()?;
        for (side, row) in [old, new].into_iter().enumerate() {
            if let Some(row) = row.filter(|row| row.lock.is_some()) {
                let time_ms = (row.version_id() != VersionId::Null).then(|| row.version_time_ms());
                let (id, path) = ((row.public_id(), time_ms), path_of(&key, &row));
                changes.entry(id).or_default()[side] = Some(File { path, row });
            }
        }
    }
    Ok(())
}

fn check_file(apply: &Apply<'_>, old: &File, new: Option<&File>) -> Result<()> {
    let (lock, now) = (old.row.object_lock(), apply.command.now());
    let is_bypassed = apply.bypasses_governance && lock.mode() == RetentionMode::Governance;
    let is_allowed = match new {
        None => !lock.is_active(now) || (is_bypassed && !lock.legal_hold()),
        Some(new) => {
            !lock.is_active(now)
                || (is_unaltered(old, new)
                    && (is_bypassed || keeps_retention(&lock, &new.row.object_lock(), now)))
        }
    };
    if is_allowed || is_deleted(apply, old.path.0)? {
        return Ok(());
    }
    Err(refusal(&old.path.1, &lock))
}

/// Tags, rights and the placement of the data may change. The first write of a command raises `data_version`, and
/// [`super::check_commit`] refuses later ones.
fn is_unaltered(old: &File, new: &File) -> bool {
    let fixed = |it: &InodeRow| {
        (
            it.kind,
            it.size,
            it.data_version,
            it.mtime_ns,
            it.nlink,
            it.version_id(),
        )
    };
    old.path == new.path
        && fixed(&old.row) == fixed(&new.row)
        && old.row.metadata == new.row.metadata
        && old.row.encryption == new.row.encryption
        && !forbids_redundancy(&old.row, new.row.replication)
}

fn keeps_retention(old: &InodeLock, new: &InodeLock, now: Moment) -> bool {
    old.retained_until(now)
        .is_none_or(|end| new.mode == old.mode && new.until.is_some_and(|it| it.has_reached(end)))
}

/// Refuses to move or delete a directory above a locked file.
fn check_directories(apply: &Apply<'_>) -> Result<()> {
    let table = tables::DIRECTORY_ID;
    for (key, new) in apply.rows.changed_rows(table.name()) {
        let key = table.decode_key(key)?;
        let old = table.get(apply.rows.base(), &key)?.unwrap_or_default();
        let Some(below) = old.locks else { continue };
        let lock = InodeLock {
            until: below.until,
            legal_hold: Some(below.legal_holds > 0),
            ..Default::default()
        };
        let new = new.map(|row| table.decode_value(row)).transpose()?;
        if lock.is_active(apply.command.now())
            && new.is_none_or(|new| (new.parent_id, &new.name) != (old.parent_id, &old.name))
            && !namespace::is_empty(apply, &inside(key))?
            && !is_deleted(apply, Some(key))?
        {
            return Err(refusal(&old.name, &lock));
        }
    }
    Ok(())
}

/// Whether an earlier operation has deleted the directory or an ancestor. A clock that goes back revives ended locks,
/// which must not stop the purge.
fn is_deleted(apply: &Apply<'_>, directory: Option<InodeKey>) -> Result<bool> {
    let Some(directory) = directory else {
        return Ok(false);
    };
    let before = apply.command.begin(apply.rows.base());
    match namespace::check_reachable(&before, &inside(directory), &mut HashSet::new()) {
        Err(error) if error.is_refusal() => Ok(error.status() == Status::DirectoryNotFound),
        checked => checked.map(|()| false),
    }
}

/// A locked file cannot move, so its directories need no update until its lock changes.
fn record(apply: &mut Apply<'_>, before: &InodeLock, file: &File) -> Result<()> {
    let lock = file.row.object_lock();
    clock::advance(apply, lock.until)?;
    let Some(mut key) = file.path.0 else {
        return Ok(());
    };
    let holds = i64::from(lock.legal_hold()) - i64::from(before.legal_hold());
    for _ in 0..=MAX_DEPTH {
        let Some(mut row) = tables::DIRECTORY_ID.get(apply, &key)? else {
            return Ok(());
        };
        let below = row.locks.get_or_insert_default();
        below.until = below
            .until
            .into_iter()
            .chain(lock.until)
            .reduce(Moment::latest);
        below.legal_holds = apply.adjust("legal holds", below.legal_holds, holds);
        apply.put(tables::DIRECTORY_ID, &key, &row);
        apply.command.count_items_read(1);
        key.object = ObjectId(row.parent_id);
    }
    Err(namespace::too_deep())
}
