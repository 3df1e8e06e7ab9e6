//! Lists, restores and purges the deleted and replaced files that a bucket keeps (docs/guide/undelete.md).

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use ozone_common::waiting::Wait;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::undelete::{
    DeletedEntry, DeletedName, ListDeletedRequest, ListDeletedResponse, MissingNames, Progress,
    PurgeDeletedRequest, SkippedName, UndeleteRequest,
};

use super::{KeyName, Objects, call};
use crate::{ClientError, Result};

/// The names in one command. Other writes wait while the OM applies it.
const BATCH: usize = 250;
/// Pacing: how often a listing asks whether the OM has gone through a recursively deleted directory.
const PENDING_POLL: Duration = Duration::from_millis(100);
/// A longer pause between two removals separates two deletions.
const PAUSE_MS: i64 = 60_000;
/// The parallel deletions of two neighbouring keys are at most this far apart.
const SWAP_MS: i64 = 1000;

/// Narrows the kept entries of a path down.
#[derive(Debug, Clone, Copy, Default)]
pub struct DeletedFilter {
    /// Only the entries from this time on, in ms since the epoch.
    pub since_ms: Option<i64>,
    /// This entry of the path itself. For a directory of a filesystem bucket, also the entries below it since the previous
    /// deletion of that path. A marker may go before or after its keys, so its time says nothing about them.
    pub id: Option<u64>,
}

/// The kept entries at or below a path.
#[derive(Debug, Default)]
pub struct DeletedListing {
    /// By path, and the newest of each path first.
    pub entries: Vec<DeletedEntry>,
    /// The deleted names below the path that are no longer kept.
    pub missing: Vec<MissingNames>,
}

/// The entries that an undelete brings back.
#[derive(Debug, Default)]
pub struct UndeleteChoice {
    /// By path.
    pub entries: Vec<DeletedEntry>,
    /// The number of the further paths that have lost their names earlier.
    pub older: usize,
}

impl DeletedFilter {
    /// Removes the entries that do not match from a listing of `path`.
    pub fn apply(self, path: &str, entries: &mut Vec<DeletedEntry>) {
        if let Some(id) = self.id {
            let named = entries.iter().find(|it| it.id == id && is_at(it, path));
            let end_ms = named.map(|it| (it.deleted_ms, it.is_directory));
            let earlier = entries.iter().filter(|it| it.id < id && is_at(it, path));
            let start_ms = earlier.map(|it| it.deleted_ms).max().unwrap_or(i64::MIN);
            entries.retain(|it| match end_ms {
                Some((end_ms, true)) if !is_at(it, path) => {
                    start_ms < it.deleted_ms && it.deleted_ms <= end_ms
                }
                found => found.is_some() && it.id == id,
            });
        }
        entries.retain(|it| self.since_ms.is_none_or(|since| it.deleted_ms >= since));
    }

    /// Chooses from a listing of `path` the newest entry of each path. Without `since_ms`, takes only those of the latest
    /// deletion. Replaced files below `path` count only if they get new names, because others have theirs.
    pub fn choose(
        self,
        path: &str,
        mut entries: Vec<DeletedEntry>,
        has_new_path: bool,
    ) -> UndeleteChoice {
        self.apply(path, &mut entries);
        entries.dedup_by(|older, newer| {
            if is_content_of_marker(older, newer) {
                (newer.id, newer.size) = (older.id, older.size);
            }
            older.path == newer.path
        });
        entries.retain(|it| !it.is_replaced || has_new_path || is_at(it, path));
        // A directory that is back still marks its deletion as the latest, so a repeated undelete adds nothing.
        let start_ms = self.since_ms.unwrap_or_else(|| start_of_latest(&entries));
        entries.retain(|it| has_new_path || !it.is_back);
        let all = entries.len();
        let spent: HashSet<_> = logs_with_databases(&entries)
            .into_iter()
            .filter(|(log, database)| database.deleted_ms < start_ms || is_spent(log, database))
            .map(|(log, _)| log.path.clone())
            .collect();
        entries.retain(|it| it.deleted_ms >= start_ms);
        entries.retain(|it| is_at(it, path) || !spent.contains(&it.path));
        UndeleteChoice {
            older: all - entries.len(),
            entries,
        }
    }

    /// Describes the `missing` names that belong to the same deletion as the `chosen` entries at and below `path`.
    pub fn lacking(
        self,
        path: &str,
        chosen: &[DeletedEntry],
        missing: &[MissingNames],
    ) -> Vec<SkippedName> {
        let is_tree =
            |it: &DeletedEntry| it.is_directory || it.path.ends_with(b"/") || !is_at(it, path);
        let earliest_ms = chosen.iter().map(|it| it.deleted_ms).min();
        let Some(earliest_ms) = earliest_ms.filter(|_| chosen.iter().any(is_tree)) else {
            return Vec::new();
        };
        let start_ms = self
            .since_ms
            .unwrap_or(earliest_ms.saturating_sub(PAUSE_MS));
        let (unnamed, named): (Vec<_>, Vec<_>) = missing
            .iter()
            .filter(|it| it.deleted_ms >= start_ms)
            .partition(|it| it.first.is_empty());
        let describe = |it: &MissingNames| SkippedName {
            path: it.first.clone(),
            reason: match it.count {
                1 => "it is no longer kept".to_owned(),
                count => format!(
                    "up to {count} names from this one to {} are no longer kept",
                    String::from_utf8_lossy(&it.last)
                ),
            },
        };
        let count = unnamed
            .iter()
            .map(|it| it.count)
            .reduce(u64::saturating_add);
        let rest = count.map(|count| SkippedName {
            path: path.to_owned().into(),
            reason: format!("up to {count} of the names below it are no longer kept"),
        });
        named.into_iter().map(describe).chain(rest).collect()
    }
}

fn is_at(entry: &DeletedEntry, path: &str) -> bool {
    let name = entry.path.strip_suffix(b"/").unwrap_or(&entry.path);
    name == path.trim_matches('/').as_bytes() || entry.path == path.as_bytes()
}

/// Whether `older` has the content of the empty marker `newer`. A mount removes the content of a key that ends with a slash
/// first, which leaves an empty marker, and then the directory.
fn is_content_of_marker(older: &DeletedEntry, newer: &DeletedEntry) -> bool {
    older.path == newer.path
        && newer.path.ends_with(b"/")
        && older.is_replaced
        && newer.size == 0
        && newer.deleted_ms.saturating_sub(older.deleted_ms) <= PAUSE_MS
}

/// Returns the path of the database, if the entry has the name of a log of SQLite.
fn database_of(entry: &DeletedEntry) -> Option<&[u8]> {
    let path = &entry.path;
    let database = path
        .strip_suffix(b"-journal")
        .or(path.strip_suffix(b"-wal"));
    database.filter(|it| !entry.is_directory && !it.is_empty() && !it.ends_with(b"/"))
}

/// Returns each log whose database is listed, with that database. `newest` has one entry for each path.
fn logs_with_databases(newest: &[DeletedEntry]) -> Vec<(&DeletedEntry, &DeletedEntry)> {
    let logs = Vec::from_iter(newest.iter().filter_map(|it| Some((database_of(it)?, it))));
    let wanted: HashSet<_> = logs.iter().map(|(database, _)| *database).collect();
    let files = newest.iter().filter(|it| !it.is_directory);
    let files = files.filter(|it| wanted.contains(&it.path[..]));
    let databases: HashMap<_, _> = files.map(|it| (&it.path[..], it)).collect();
    let pair = |(path, log)| Some((log, *databases.get(path)?));
    logs.into_iter().filter_map(pair).collect()
}

/// Whether SQLite or the user has discarded `log` before its database. Two deletions can have one time, but their ids are in order.
///
/// `rm -r` takes `a.db` before its log, but `rsync --delete` and the parallel requests of an S3 client can swap the two. So a log that
/// went first comes back if the database had rested and followed at once, and so does a WAL that is newer than its database.
/// Neither holds after a commit or a checkpoint, or after Ann has copied a backup over `a.db` and removed the WAL.
fn is_spent(log: &DeletedEntry, database: &DeletedEntry) -> bool {
    let rest_ms = log.deleted_ms - database.arrival_ms.cast_signed();
    let is_wal = log.path.ends_with(b"-wal");
    let was_in_use = rest_ms > SWAP_MS || (is_wal && has_writer(log));
    let is_swapped = was_in_use && database.deleted_ms - log.deleted_ms <= SWAP_MS;
    let is_newer = is_wal && database.arrival_ms < log.arrival_ms;
    let is_needed = log.parent_id == database.parent_id && (is_swapped || is_newer);
    log.id < database.id && !is_needed
}

/// Whether one of the two has changed after the other went. The log may be that of a later database of this name, or the
/// database may have been written through a hard link.
fn has_parted(log: &DeletedEntry, database: &DeletedEntry) -> bool {
    let has_changed = log.arrival_ms.cast_signed() > database.deleted_ms
        || database.arrival_ms.cast_signed() > log.deleted_ms;
    log.parent_id != database.parent_id || (has_changed && !has_writer(log))
}

/// Whether a program has gone on writing the deleted log, and thus has its database open too.
fn has_writer(log: &DeletedEntry) -> bool {
    log.arrival_ms.cast_signed() > log.deleted_ms
}

fn start_of_latest(entries: &[DeletedEntry]) -> i64 {
    let mut times = Vec::from_iter(entries.iter().map(|it| it.deleted_ms));
    times.sort_unstable();
    let latest = times
        .chunk_by(|a, b| b.saturating_sub(*a) <= PAUSE_MS)
        .next_back();
    latest.map_or(0, |it| it[0])
}

impl Objects {
    /// Returns one page of the kept entries at or below a path that the caller may see; with a `prefix`, only those below
    /// it whose rest begins with that. `after` is empty, or the `next` of the previous page. Waits until the OM has listed the content of recursively deleted directories.
    pub async fn list_deleted(
        &self,
        name: KeyName<'_>,
        prefix: &str,
        after: Bytes,
    ) -> Result<ListDeletedResponse> {
        let request = ListDeletedRequest {
            volume: name.volume.to_owned(),
            bucket: name.bucket.to_owned(),
            path: name.key.to_owned(),
            prefix: prefix.to_owned(),
            after,
        };
        let mut wait = None;
        loop {
            let page = call!(self, ListDeleted, ListDeleted, request.clone())?;
            if !page.is_pending {
                return Ok(page);
            }
            wait.get_or_insert_with(|| Wait::begin(|| "the OM to go through a deleted directory"));
            tokio::time::sleep(PENDING_POLL).await;
        }
    }

    /// Returns all pages of [`list_deleted`](Self::list_deleted), or the first ones that have over `limit` entries.
    pub async fn all_deleted(&self, name: KeyName<'_>, limit: usize) -> Result<DeletedListing> {
        let _wait = Wait::begin(|| "the list of the deleted files");
        let (mut all, mut after) = (DeletedListing::default(), Bytes::new());
        loop {
            let page = self.list_deleted(name, "", after).await?;
            if !page.entries.is_empty() {
                all.missing = page.missing;
            }
            all.entries.extend(page.entries);
            if page.next.is_empty() || all.entries.len() > limit {
                return Ok(all);
            }
            after = page.next;
        }
    }

    /// Restores `entries` from the listing of `name`. `to`, unless it is empty, takes the place of that key. Reports each command.
    pub async fn undelete(
        &self,
        name: KeyName<'_>,
        to: &str,
        entries: &[DeletedEntry],
        mut report: impl FnMut(Progress) + Send,
    ) -> Result<()> {
        let mut safe = Vec::with_capacity(entries.len());
        let pairs = logs_with_databases(entries).into_iter();
        let databases: HashMap<_, _> = pairs.map(|(log, it)| (&log.path, it)).collect();
        for entry in entries {
            let database = databases.get(&entry.path);
            let is_paired = database.is_some();
            if !database.is_some_and(|it| has_parted(entry, it))
                && !self.is_log_of_live_file(name, to, entry, is_paired).await
            {
                safe.push(entry.clone());
                continue;
            }
            let skipped = SkippedName {
                path: entry.path.clone(),
                reason: "it may be a log that would damage the database beside it: to restore it, name its path".into(),
            };
            report(Progress {
                handled: 1,
                changed: 0,
                skipped: vec![skipped],
            });
        }
        let (mut entries, mut quota_of) = (&safe[..], 0);
        while !entries.is_empty() {
            let request = UndeleteRequest {
                volume: name.volume.to_owned(),
                bucket: name.bucket.to_owned(),
                path: name.key.to_owned(),
                to: to.to_owned(),
                names: names(entries.iter()),
                quota_of,
            };
            let reply = call!(self, Undelete, Undelete, request)?;
            let progress = reply.progress.unwrap_or_default();
            let handled = handled(&progress, entries, reply.quota_of != quota_of)?;
            (entries, quota_of) = (&entries[handled..], reply.quota_of);
            report(progress);
        }
        Ok(())
    }

    /// Whether `entry` is named like a log of SQLite whose database may exist at its new path. The old path counts too,
    /// unless the log `is_paired` with a database that comes back.
    async fn is_log_of_live_file(
        &self,
        name: KeyName<'_>,
        to: &str,
        entry: &DeletedEntry,
        is_paired: bool,
    ) -> bool {
        let Some(database) = database_of(entry).filter(|_| !is_at(entry, name.key)) else {
            return false;
        };
        let old = String::from_utf8_lossy(database);
        let below = old.strip_prefix(name.key.trim_matches('/')).unwrap_or(&old);
        let new = format!("{}/{}", to.trim_matches('/'), below.trim_start_matches('/'));
        for key in [
            (to.is_empty() || !is_paired).then_some(&*old),
            (!to.is_empty()).then_some(&*new),
        ]
        .into_iter()
        .flatten()
        {
            let found = self.key_info(KeyName { key, ..name }).await;
            if found.map_or_else(|it| !it.is_not_found(), |it| it.is_file()) {
                return true;
            }
        }
        false
    }

    /// Removes `entries` from the listing of `name` for good. Reports each command.
    pub async fn purge_deleted(
        &self,
        name: KeyName<'_>,
        mut entries: &[DeletedEntry],
        mut report: impl FnMut(Progress) + Send,
    ) -> Result<()> {
        while !entries.is_empty() {
            let request = PurgeDeletedRequest {
                volume: name.volume.to_owned(),
                bucket: name.bucket.to_owned(),
                path: name.key.to_owned(),
                // The rights on an entry depend on the entries of its directories.
                names: names(entries.iter().rev()),
            };
            let progress = call!(self, PurgeDeleted, PurgeDeleted, request)?
                .progress
                .unwrap_or_default();
            entries = &entries[..entries.len() - handled(&progress, entries, false)?];
            report(progress);
        }
        Ok(())
    }
}

fn names<'a>(entries: impl Iterator<Item = &'a DeletedEntry>) -> Vec<DeletedName> {
    let name = |it: &DeletedEntry| DeletedName {
        path: it.path.clone(),
        id: it.id,
    };
    entries.take(BATCH).map(name).collect()
}

/// Returns the number of the entries that a command has dealt with.
fn handled(progress: &Progress, entries: &[DeletedEntry], may_be_none: bool) -> Result<usize> {
    let count = progress.handled as usize;
    match count <= entries.len() && (count > 0 || may_be_none) {
        true => Ok(count),
        false => Err(ClientError::protocol(
            "OM",
            "a wrong number of handled names",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry has a path, a time in seconds that is also its id, and the flags `d`irectory, `b`ack and `r`eplaced.
    fn listing(entries: &[(&'static str, i64, &str)]) -> Vec<DeletedEntry> {
        let entry = |&(path, seconds, flags): &(&'static str, i64, &str)| DeletedEntry {
            path: path.into(),
            id: seconds.cast_unsigned(),
            deleted_ms: seconds * 1000,
            is_directory: flags.contains('d'),
            is_back: flags.contains('b'),
            is_replaced: flags.contains('r'),
            ..Default::default()
        };
        entries.iter().map(entry).collect()
    }

    fn ids(choice: UndeleteChoice) -> (Vec<u64>, usize) {
        (
            choice.entries.iter().map(|it| it.id).collect(),
            choice.older,
        )
    }

    const TREE: &[(&str, i64, &str)] = &[
        ("t", 1100, "d"),
        ("t", 501, "d"),
        ("t/a", 1000, ""),
        ("t/a", 500, ""),
        ("t/b", 1050, ""),
        ("t/moved", 1040, "r"),
        ("t/tmp", 900, ""),
    ];

    #[test]
    fn a_tree_comes_back_without_the_files_deleted_before_a_pause() {
        let choose = |filter: DeletedFilter, to| ids(filter.choose("t/", listing(TREE), to));
        let all = DeletedFilter::default();
        assert_eq!(choose(all, false), (vec![1100, 1000, 1050], 1));
        assert_eq!(choose(all, true), (vec![1100, 1000, 1050, 1040], 1));
        let since_ms = Some(0);
        assert_eq!(
            choose(DeletedFilter { since_ms, ..all }, false),
            (vec![1100, 1000, 1050, 900], 0)
        );
        let with_id = |id| {
            choose(
                DeletedFilter {
                    id: Some(id),
                    ..all
                },
                false,
            )
            .0
        };
        assert_eq!(with_id(501), [501, 500]);
        assert!(with_id(500).is_empty());
    }

    #[test]
    fn a_repeated_undelete_of_a_tree_adds_nothing() {
        let left = listing(&[("t", 1100, "db"), ("t/tmp", 900, "")]);
        assert_eq!(
            ids(DeletedFilter::default().choose("t", left, false)),
            (vec![], 1)
        );
    }

    #[test]
    fn a_log_of_sqlite_comes_back_only_if_it_went_with_its_database() {
        let mut entries = listing(&[
            ("a.db", 10, ""),
            ("a.db-journal", 9, ""),
            ("b.db", 11, ""),
            ("b.db-journal", 12, ""),
            ("c.db", 14, ""),
            ("c.db-wal", 13, ""),
            ("travel", 16, "d"),
            ("travel-journal", 15, ""),
        ]);
        let all = DeletedFilter::default();
        entries.iter_mut().for_each(|it| it.deleted_ms = 0);
        entries[5].arrival_ms = 1;
        let named = all.choose("a.db-journal", entries[1..2].to_vec(), false);
        assert_eq!(ids(named), (vec![9], 0));
        assert_eq!(
            ids(all.choose("", entries, false)),
            (vec![10, 11, 12, 14, 13, 16, 15], 1)
        );
    }

    /// Returns a WAL and its database. Each has the seconds of its last change and of its deletion.
    fn pair(wal: (u64, i64), database: (u64, i64)) -> [DeletedEntry; 2] {
        [("a.db-wal", wal), ("a.db", database)].map(|(path, (changed, deleted))| DeletedEntry {
            arrival_ms: changed * 1000,
            ..listing(&[(path, deleted, "")]).remove(0)
        })
    }

    #[test]
    fn a_log_that_went_first_is_spent_unless_it_is_newer_or_was_swapped() {
        let check = |[log, database]: [DeletedEntry; 2]| is_spent(&log, &database);
        assert!(!check(pair((5, 10), (4, 40))), "newer");
        assert!(!check(pair((5, 10), (6, 11))), "swapped");
        assert!(!check(pair((20, 10), (30, 11))), "still open");
        assert!(check(pair((5, 10), (10, 11))), "closed");
        assert!(check(pair((5, 10), (6, 40))), "discarded");
        assert!(check(pair((5, 10), (11, 11))), "overwritten");
        let journal = |mut pair: [DeletedEntry; 2]| {
            pair[0].path = "a.db-journal".into();
            check(pair)
        };
        assert!(!journal(pair((5, 10), (6, 11))), "hot");
        assert!(journal(pair((10, 10), (9, 11))), "committed");
        let mut moved = pair((5, 10), (4, 11));
        moved[1].parent_id = 7;
        assert!(check(moved));
    }

    #[test]
    fn a_log_has_parted_from_its_database_if_one_changed_after_the_other_went() {
        let check = |[log, database]: [DeletedEntry; 2]| has_parted(&log, &database);
        assert!(!check(pair((5, 11), (6, 10))));
        assert!(!check(pair((20, 11), (30, 10))), "still open");
        assert!(check(pair((12, 13), (6, 10))), "a later database");
        assert!(check(pair((5, 11), (30, 10))), "a hard link");
    }

    #[test]
    fn the_id_of_a_directory_selects_nothing_of_its_earlier_deletion() {
        let mut entries = listing(&[
            ("w", 20, "d"),
            ("w", 11, "d"),
            ("w/new", 19, ""),
            ("w/old", 10, ""),
        ]);
        let (id, since_ms) = (Some(20), None);
        DeletedFilter { since_ms, id }.apply("w", &mut entries);
        assert_eq!(Vec::from_iter(entries.iter().map(|it| it.id)), [20, 19]);
    }

    #[test]
    fn the_id_of_a_marker_selects_none_of_the_keys_that_s3_has_deleted_after_an_earlier_one() {
        let mut entries = listing(&[
            ("w/", 20, ""),
            ("w/", 10, ""),
            ("w/new", 21, ""),
            ("w/old", 11, ""),
        ]);
        let (id, since_ms) = (Some(20), None);
        DeletedFilter { since_ms, id }.apply("w", &mut entries);
        assert_eq!(Vec::from_iter(entries.iter().map(|it| it.id)), [20]);
    }

    #[test]
    fn a_tree_lacks_only_the_missing_names_of_its_own_deletion() {
        let lost = |path: &'static str, count, seconds: i64| MissingNames {
            first: path.into(),
            last: path.into(),
            count,
            deleted_ms: seconds * 1000,
        };
        let missing = [
            lost("t/new", 1, 950),
            lost("t/old", 1, 900),
            lost("", 2, 990),
            lost("", 3, 990),
        ];
        let lacking = |since_ms, flags| {
            let filter = DeletedFilter { since_ms, id: None };
            let found = filter.lacking("t", &listing(&[("t", 1000, flags)]), &missing);
            Vec::from_iter(found.into_iter().map(|it| it.path))
        };
        assert_eq!(lacking(None, "d"), ["t/new", "t"]);
        assert_eq!(lacking(Some(0), "d"), ["t/new", "t/old", "t"]);
        assert!(lacking(None, "").is_empty());
    }

    #[test]
    fn a_named_file_may_be_a_replaced_or_an_older_one() {
        let choose = |id| {
            let entries = listing(&[("f", 300, "r"), ("f", 200, "r"), ("f", 100, "")]);
            ids(DeletedFilter { id, since_ms: None }.choose("f", entries, false)).0
        };
        assert_eq!([None, Some(200)].map(choose), [[300], [200]]);
    }
}
