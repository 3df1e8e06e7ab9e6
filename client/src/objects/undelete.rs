//! Lists, restores and purges the deleted and replaced files that a bucket keeps (docs/guide/undelete.md).

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::waiting::Wait;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::undelete::{
    DeletedEntry, DeletedName, ListDeletedRequest, ListDeletedResponse, Progress,
    PurgeDeletedRequest, UndeleteRequest,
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
    /// This entry of the path itself. For a directory, also the entries below it that are no newer.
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
            let end_ms =
                named.map(|it| (it.deleted_ms, it.is_directory || it.path.ends_with(b"/")));
            entries.retain(|it| match end_ms {
                Some((end_ms, true)) if !is_at(it, path) => it.deleted_ms <= end_ms,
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
        entries.retain(|it| it.deleted_ms >= start_ms);
        let times = HashMap::from_iter(entries.iter().map(|it| (it.path.clone(), it.deleted_ms)));
        entries.retain(|it| is_at(it, path) || !is_spent_log(it, &times));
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

/// Whether SQLite itself has removed the file. It commits by that, and would undo the commit if the file came back.
/// `chosen` has the times of the other deletions.
fn is_spent_log(entry: &DeletedEntry, chosen: &HashMap<Bytes, i64>) -> bool {
    let database = |suffix: &[u8]| entry.path.strip_suffix(suffix).map(|it| chosen.get(it));
    let is_spent = match (database(b"-journal"), database(b"-wal")) {
        (Some(database_ms), _) => database_ms.is_none_or(|it| entry.deleted_ms < *it),
        // The last log of a closed database repeats only pages that it has.
        (_, Some(database_ms)) => database_ms.is_none(),
        (None, None) => false,
    };
    is_spent && !entry.is_directory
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
    /// Returns one page of the kept entries at or below a path that the caller may see. `after` is empty, or the `next` of
    /// the previous page. Waits until the OM has listed the content of recursively deleted directories.
    pub async fn list_deleted(
        &self,
        name: KeyName<'_>,
        after: Bytes,
    ) -> Result<ListDeletedResponse> {
        let request = ListDeletedRequest {
            volume: name.volume.to_owned(),
            bucket: name.bucket.to_owned(),
            path: name.key.to_owned(),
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

    /// Returns all pages of [`list_deleted`](Self::list_deleted).
    pub async fn all_deleted(&self, name: KeyName<'_>) -> Result<Vec<DeletedEntry>> {
        let _wait = Wait::begin(|| "the list of the deleted files");
        let (mut entries, mut after) = (Vec::new(), Bytes::new());
        loop {
            let page = self.list_deleted(name, after).await?;
            entries.extend(page.entries);
            if page.next.is_empty() {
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
        mut entries: &[DeletedEntry],
        mut report: impl FnMut(Progress) + Send,
    ) -> Result<()> {
        let mut quota_of = 0;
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
        let entries = listing(&[
            ("a.db", 10, ""),
            ("a.db-journal", 9, ""),
            ("b.db", 11, ""),
            ("b.db-journal", 12, ""),
            ("c.db", 14, ""),
            ("c.db-wal", 13, ""),
            ("live.db-journal", 15, ""),
            ("live.db-wal", 16, ""),
        ]);
        let all = DeletedFilter::default();
        let named = all.choose("live.db-wal", entries[7..].to_vec(), false);
        assert_eq!(ids(named), (vec![16], 0));
        assert_eq!(
            ids(all.choose("", entries, false)),
            (vec![10, 11, 12, 14, 13], 3)
        );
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
