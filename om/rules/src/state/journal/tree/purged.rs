//! The names that the purge has removed from deleted trees. They are no part of the journal, so that a large deletion does not
//! displace the history.

use std::time::Duration;

use ozone_proto::journal::JournalEntry;
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_tables::{Counter, ForgottenNamesKey, PurgedNameKey, SortedName};

use super::describe_present;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::journal::head::Head;
use crate::store::rows::Rows;
use crate::tables;

/// How long a name is kept. A reader that comes later has a gap.
pub const RETENTION: Duration = Duration::from_secs(24 * 3600);

fn key(dir: &DirRef, name: &[u8], index: u64) -> PurgedNameKey {
    PurgedNameKey::new(dir.bucket(), dir.parent(), SortedName(name.to_vec()), index)
}

/// Precedes the removal of `name` from the deleted directory `dir`.
pub fn remember(apply: &mut Apply<'_>, dir: &DirRef, name: &[u8], row: &InodeRow) -> Result<()> {
    // No bucket has a head before the layout allows journals.
    if Head::find(apply, dir.bucket())?.is_some_and(|head| head.is_on()) {
        let entry = JournalEntry {
            time_ms: apply.time_ms(),
            ..describe_present(apply, (dir, name), row)?
        };
        apply.put(tables::PURGED_NAME, &key(dir, name, apply.index), &entry);
    }
    Ok(())
}

/// Removes names that have reached their [`RETENTION`].
pub fn forget(apply: &mut Apply<'_>, keys: impl Iterator<Item = PurgedNameKey>) -> Result<()> {
    let mut newest = 0;
    for key in keys {
        newest = newest.max(key.index);
        apply.delete(tables::PURGED_NAME, &key);
    }
    if newest > 0 && !has_forgotten(apply, newest)? {
        apply.put(
            tables::FORGOTTEN_NAMES,
            &ForgottenNamesKey,
            &Counter(newest),
        );
    }
    Ok(())
}

/// Whether names are gone that were purged after the command `index`.
pub(super) fn has_forgotten(rows: &impl Rows, index: u64) -> Result<bool> {
    let newest = tables::FORGOTTEN_NAMES.get(rows, &ForgottenNamesKey)?;
    Ok(newest.is_some_and(|it| it.0 > index))
}

/// Returns the first name of `dir` that follows `after`.
pub(super) fn next_name(rows: &impl Rows, dir: &DirRef, after: &[u8]) -> Result<Option<Vec<u8>>> {
    let rest = key(dir, after, u64::MAX).rest_of_directory();
    let found = tables::PURGED_NAME.scan_keys(rows, &rest, 1)?.pop();
    Ok(found.map(|key| key.name.0))
}

/// Returns the first purge of a name after the command `index`. An undeleted directory can be purged again.
pub(super) fn first_after(
    rows: &impl Rows,
    dir: &DirRef,
    name: &[u8],
    index: u64,
) -> Result<Option<(u64, JournalEntry)>> {
    let rest = key(dir, name, index).rest_of_directory();
    let found = tables::PURGED_NAME.scan(rows, &rest, 1)?.pop();
    let found = found.filter(|(key, _)| key.name.0 == name);
    Ok(found.map(|(key, entry)| (key.index, entry)))
}
