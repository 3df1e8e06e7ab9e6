//! Lists, restores and purges the deleted and replaced files that a bucket keeps (docs/guide/undelete.md).

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use ozone_common::waiting::Wait;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::undelete::{
    DeletedEntry, DeletedName, ListDeletedRequest, ListDeletedResponse, Progress,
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

/// Narrows the kept entries of a path down.
#[derive(Debug, Clone, Copy, Default)]
pub struct DeletedFilter {
    /// Only the entries from this time on, in ms since the epoch.
    pub since_ms: Option<i64>,
    /// This entry of the path itself. For a directory of a filesystem bucket, also the entries below it since the previous
    /// deletion of that path. A marker may go before or after its keys, so its time says nothing about them.
    pub id: Option<u64>,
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
        entries.dedup_by(|older, newer| older.path == newer.path);
        entries.retain(|it| !it.is_replaced || has_new_path || is_at(it, path));
        // A directory that is back still marks its deletion as the latest, so a repeated undelete adds nothing.
        let start_ms = self.since_ms.unwrap_or_else(|| start_of_latest(&entries));
        entries.retain(|it| has_new_path || !it.is_back);
        let all = entries.len();
        let spent = spent_logs(&entries, start_ms);
        entries.retain(|it| it.deleted_ms >= start_ms);
        entries.retain(|it| is_at(it, path) || !spent.contains(&it.path));
        UndeleteChoice {
            older: all - entries.len(),
            entries,
        }
    }
}

fn is_at(entry: &DeletedEntry, path: &str) -> bool {
    let name = entry.path.strip_suffix(b"/").unwrap_or(&entry.path);
    name == path.trim_matches('/').as_bytes() || entry.path == path.as_bytes()
}

/// Returns the path of the database, if the entry has the name of a log of SQLite.
fn database_of(entry: &DeletedEntry) -> Option<&[u8]> {
    let path = &entry.path;
    let database = path
        .strip_suffix(b"-journal")
        .or(path.strip_suffix(b"-wal"));
    database.filter(|it| !entry.is_directory && !it.is_empty() && !it.ends_with(b"/"))
}

/// Returns the paths of the logs among `newest`, which has one entry for each path, that could undo later changes of their databases.
fn spent_logs(newest: &[DeletedEntry], start_ms: i64) -> HashSet<Bytes> {
    let logs = Vec::from_iter(newest.iter().filter_map(|it| Some((database_of(it)?, it))));
    let wanted: HashSet<_> = logs.iter().map(|(database, _)| *database).collect();
    let files = newest.iter().filter(|it| !it.is_directory);
    let files = files.filter(|it| wanted.contains(&it.path[..]));
    let databases: HashMap<_, _> = files.map(|it| (&it.path[..], it)).collect();
    let spent = logs.iter().filter(|(path, log)| {
        let database = databases.get(path);
        database.is_some_and(|it| it.deleted_ms < start_ms || !belongs_to(log, it))
    });
    spent.map(|(_, log)| log.path.clone()).collect()
}

/// Whether `log` describes the content with which `database` was deleted. Two deletions can have one time, but their ids are in order.
///
/// `rm -r` takes `a.db` before `a.db-wal`, but the parallel requests of an S3 client can swap the two. So a WAL that went first
/// comes back, unless Ann has written or replaced `a.db` since. If SQLite removed it, the database has its pages already.
/// A rollback journal that went first never comes back: its deletion was a commit.
fn belongs_to(log: &DeletedEntry, database: &DeletedEntry) -> bool {
    let is_unchanged =
        database.parent_id == log.parent_id && database.arrival_ms.cast_signed() < log.deleted_ms;
    database.id < log.id || (log.path.ends_with(b"-wal") && is_unchanged)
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
    pub async fn all_deleted(&self, name: KeyName<'_>, limit: usize) -> Result<Vec<DeletedEntry>> {
        let _wait = Wait::begin(|| "the list of the deleted files");
        let (mut entries, mut after) = (Vec::new(), Bytes::new());
        loop {
            let page = self.list_deleted(name, "", after).await?;
            entries.extend(page.entries);
            if page.next.is_empty() || entries.len() > limit {
                return Ok(entries);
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
        for entry in entries {
            if !self.is_log_of_live_file(name, to, entry).await {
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

    /// Whether `entry` is named like a log of SQLite whose database may exist, at its old or its new path.
    async fn is_log_of_live_file(&self, name: KeyName<'_>, to: &str, entry: &DeletedEntry) -> bool {
        let Some(database) = database_of(entry).filter(|_| !is_at(entry, name.key)) else {
            return false;
        };
        let old = String::from_utf8_lossy(database);
        let below = old.strip_prefix(name.key.trim_matches('/')).unwrap_or(&old);
        let new = format!("{}/{}", to.trim_matches('/'), below.trim_start_matches('/'));
        for key in [Some(&*old), (!to.is_empty()).then_some(&*new)]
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
        entries.iter_mut().for_each(|it| it.deleted_ms = 1);
        let named = all.choose("a.db-journal", entries[1..2].to_vec(), false);
        assert_eq!(ids(named), (vec![9], 0));
        assert_eq!(
            ids(all.choose("", entries, false)),
            (vec![10, 11, 12, 14, 13, 16, 15], 1)
        );
    }

    #[test]
    fn a_wal_does_not_come_back_beside_a_database_that_may_have_changed_since() {
        let comes_back = |arrival_ms, parent_id| {
            let mut entries = listing(&[("a.db", 40, ""), ("a.db-wal", 10, "")]);
            (entries[0].arrival_ms, entries[0].parent_id) = (arrival_ms, parent_id);
            ids(DeletedFilter::default().choose("", entries, false)) == (vec![40, 10], 0)
        };
        assert!(comes_back(9_999, 0));
        assert!(!comes_back(10_000, 0) && !comes_back(10_001, 0) && !comes_back(9_999, 7));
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
    fn a_named_file_may_be_a_replaced_or_an_older_one() {
        let choose = |id| {
            let entries = listing(&[("f", 300, "r"), ("f", 200, "r"), ("f", 100, "")]);
            ids(DeletedFilter { id, since_ms: None }.choose("f", entries, false)).0
        };
        assert_eq!([None, Some(200)].map(choose), [[300], [200]]);
    }
}
