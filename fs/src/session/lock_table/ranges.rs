//! Splitting and merging of one owner's byte ranges, as POSIX defines it for `fcntl`.

use std::collections::HashMap;

use ozone_client::model::LockRules;

use crate::wire::FileLock;

/// The locks that remain after the owner of `range` has unlocked it.
pub(crate) fn without(locks: &[FileLock], range: &FileLock) -> Vec<FileLock> {
    let mut rest = Vec::with_capacity(locks.len() + 2);
    for lock in locks {
        if !lock.same_owner(range) {
            rest.push(*lock);
            continue;
        }
        if lock.start < range.start {
            let end = lock.end.min(range.start - 1);
            rest.push(FileLock { end, ..*lock });
        }
        if lock.end > range.end {
            let start = lock.start.max(range.end + 1);
            rest.push(FileLock { start, ..*lock });
        }
    }
    rest
}

/// The locks after `new` was granted, ordered by their start.
pub(crate) fn with(locks: &[FileLock], mut new: FileLock) -> Vec<FileLock> {
    let mut locks = without(locks, &new);
    locks.retain(|lock| {
        let adjacent = lock.end.checked_add(1) == Some(new.start)
            || new.end.checked_add(1) == Some(lock.start);
        let merges = adjacent && lock.same_owner(&new) && lock.exclusive == new.exclusive;
        if merges {
            (new.start, new.end) = (new.start.min(lock.start), new.end.max(lock.end));
        }
        !merges
    });
    locks.push(new);
    locks.sort_by_key(|lock| lock.start);
    locks
}

/// Whether the ranges of each owner are sorted and disjoint. [`with`] and [`without`] maintain this invariant.
pub(super) fn are_disjoint(locks: &[FileLock]) -> bool {
    let mut ends = HashMap::new();
    locks.iter().all(|lock| {
        let previous = ends.insert((lock.session, lock.owner, lock.flock), lock.end);
        previous.is_none_or(|end| end < lock.start)
    })
}
