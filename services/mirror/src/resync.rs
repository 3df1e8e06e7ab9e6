//! Finds the changes of a round by comparing the target with the source, which have no common snapshot (docs/design/snapshots.md).

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::num::NonZeroU64;

use futures::future::try_join_all;
use futures::{FutureExt, StreamExt, TryStreamExt};
use ozone_client::proto::{EntryChange, InodeKind, InodeLock, InodeRow, TreeEntry};
use ozone_client::wire::settings::RetentionMode;

use crate::bucket::Bucket;
use crate::compare::{self, Verdict, has_stamp_of};
use crate::error::{MirrorError, Result};
use crate::join::Pair;
use crate::meter::Render;
use crate::source::{Round, detached, row_of};

/// Entries that are compared at a time.
const FILES: usize = 8;
/// The paths that a refusal names.
const NAMED: usize = 10;

/// The operator's choices for the rounds of one command.
#[derive(Debug, Clone, Copy)]
pub struct RoundOptions {
    /// Bytes in a second.
    pub bandwidth: Option<NonZeroU64>,
    /// Whether a resynchronisation may remove and replace newer entries.
    pub discards_changes: bool,
    /// Formats the figures of a round.
    pub render: Render,
}

/// Counts the entries of a target that may be newer than the source's.
pub(crate) struct NewerEntries {
    /// An entry that has changed after this time counts even if the source has changed it later still.
    horizon_ns: u64,
    count: usize,
    paths: Vec<String>,
}

impl NewerEntries {
    pub(crate) fn after(horizon_ns: u64) -> Self {
        Self {
            horizon_ns,
            count: 0,
            paths: Vec::new(),
        }
    }

    /// An entry that only the target has always counts: the source may have deleted it, or lost it.
    pub(crate) fn judge(&mut self, [original, copy]: &Pair, has_equal_content: bool) {
        let Some((entry, copy)) = copy.as_ref().zip(row_of(copy.as_ref())) else {
            return;
        };

        let is_newer = row_of(original.as_ref()).is_none_or(|row| {
            let differs = !has_equal_content || !copy.has_rights_of(row) || copy.tags != row.tags;
            (differs && self.is_later(copy, row)) || has_stronger_lock(copy, row)
        });
        if is_newer {
            self.count += 1;
            if self.paths.len() < NAMED {
                self.paths
                    .push(format!("/{}", String::from_utf8_lossy(&entry.path)));
            }
        }
    }

    fn is_later(&self, copy: &InodeRow, row: &InodeRow) -> bool {
        copy.ctime_ns > row.ctime_ns.min(self.horizon_ns)
    }

    /// Refuses to continue if any entry has counted.
    pub(crate) fn check(&self, target: impl Display, remedy: &str) -> Result<()> {
        if self.count == 0 {
            return Ok(());
        }
        Err(MirrorError::Refused(format!(
            "{target} has diverged: no common snapshot is left, and {} of its entries may be newer, such as {:?}. {remedy}",
            self.count, self.paths
        )))
    }
}

/// Judges the entries of `target`. Reads only the files whose times make them suspect.
pub(crate) async fn find_newer(
    source: &Round<'_>,
    target: &Round<'_>,
    horizon_ns: u64,
) -> Result<NewerEntries> {
    let (mut pairs, mut newer) = (
        compare::pairs(source, target),
        NewerEntries::after(horizon_ns),
    );
    while let Some(pair) = pairs.try_next().await? {
        let is_suspect = rows(&pair).is_some_and(|(row, copy)| newer.is_later(copy, row));
        let is_equal = is_suspect && has_equal_content(source.source, target, &pair).await?;
        if !is_history(&pair) {
            newer.judge(&pair, is_equal);
        }
    }
    Ok(newer)
}

/// Refuses a round that would release a legal hold, or shorten a retention that lasts beyond `after_ms`. Consent to discard
/// changes covers neither.
pub(crate) async fn check_locks(
    source: &Round<'_>,
    target: &Round<'_>,
    after_ms: u64,
) -> Result<()> {
    let check = |path: &[u8], own: InodeLock, wanted: InodeLock| -> Result<()> {
        let end_ms = |lock: InodeLock| lock.until.map_or(0, |it| it.wall_ms);
        // The OM never shortens a retention for compliance.
        let lock = if own.legal_hold() && !wanted.legal_hold() {
            "legal hold"
        } else if own.mode() == RetentionMode::Governance
            && end_ms(own) > end_ms(wanted).max(after_ms)
        {
            "retention"
        } else {
            return Ok(());
        };
        Err(MirrorError::Refused(format!(
            "{} has a {lock} on {:?} that the source lacks. Set it at the source, bring it there with `ozone mirror failover` and `failback`, or add --waive locks",
            target.source,
            String::from_utf8_lossy(path)
        )))
    };
    // A version that is current at only one end has two paths.
    let mut versions: [HashMap<(Vec<u8>, String), InodeLock>; 2] = Default::default();
    let mut pairs = compare::pairs(source, target);
    while let Some(pair) = pairs.try_next().await? {
        for (side, locks) in pair.iter().zip(&mut versions) {
            if let Some(entry) = side.as_ref().filter(|it| is_object(it))
                && let Some(row) = entry.row.as_ref().filter(|it| it.lock.is_some())
            {
                let key = row.noncurrent_key().unwrap_or(&entry.path).to_vec();
                locks.insert((key, row.version_id().to_string()), row.object_lock());
            }
        }
        // A replaced or removed object stays as a version, with its lock.
        let is_same =
            rows(&pair).is_some_and(|(a, b)| (a.size, a.mtime_ns) == (b.size, b.mtime_ns));
        if let Some(copy) = pair[1].as_ref().filter(|it| is_same || !is_object(it)) {
            let [wanted, own] = pair.each_ref().map(|it| {
                row_of(it.as_ref())
                    .map(InodeRow::object_lock)
                    .unwrap_or_default()
            });
            check(&copy.path, own, wanted)?;
        }
    }
    for (version, own) in &versions[1] {
        if let Some(wanted) = versions[0].get(version) {
            check(&version.0, *own, *wanted)?;
        }
    }
    Ok(())
}

/// Returns the changes that turn `target` into `source`. Their old entries refer to files of `target`, but have rows as an
/// earlier snapshot of the source would: an inode that stays has the source's id, and equal content has its version.
///
/// Only the listings decide which inodes stay, so a resumed round agrees with the paths that it has staged.
pub(crate) async fn changes(source: &Round<'_>, target: &Round<'_>) -> Result<Vec<EntryChange>> {
    let (mut inodes, mut changes) = (Inodes::default(), Vec::new());
    let (mut compared, mut different) = (HashSet::new(), HashSet::new());
    let mut batches = compare::pairs(source, target).try_chunks(FILES).boxed();
    while let Some(batch) = batches.try_next().await.map_err(|it| it.1)? {
        let (mut ids, mut files, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        for pair in &batch {
            let row = inodes.assign(pair);
            ids.push(row.map(|it| it.object_id));
            if let Some(row) = row.filter(|it| !has_links(it) || compared.insert(it.object_id)) {
                files.push(row.object_id);
                reads.push(has_equal_content(source.source, target, pair).boxed());
            }
        }
        let verdicts = try_join_all(reads).await?;
        different.extend(
            files
                .into_iter()
                .zip(verdicts)
                .filter(|it| !it.1)
                .map(|it| it.0),
        );
        target.meter.count_entries(batch.len() as u64);
        for (pair, id) in batch.into_iter().zip(ids) {
            let is_equal = id.is_some_and(|it| !different.contains(&it));
            let is_needless = is_history(&pair) || (is_equal && has_equal_attributes(&pair));
            if !is_needless {
                changes.push(detached(&change_of(pair, id, is_equal))?);
            }
        }
    }
    Ok(changes)
}

fn change_of([new, mut old]: Pair, source_id: Option<u64>, is_equal: bool) -> EntryChange {
    if let Some(row) = old.as_mut().and_then(|it| it.row.as_mut()) {
        let version = row_of(new.as_ref()).map_or(0, |it| it.data_version);
        (row.origin_id, row.first_object_id) = (row.public_id(), 0);
        // Ids count upwards, so no inode of the source has the complement of one.
        row.object_id = source_id.unwrap_or(!row.object_id);
        row.data_version = if is_equal { version } else { !version };
    }
    EntryChange {
        old,
        new,
        ..Default::default()
    }
}

/// Matches the inodes of both ends one to one. If `a` and `b` are hard links only at the target, its inode stays for `a`,
/// and `b` gets a new one.
#[derive(Default)]
struct Inodes {
    /// The target's id by the source's, if either has several names.
    copies: HashMap<u64, u64>,
    taken: HashSet<u64>,
}

impl Inodes {
    /// Returns the source's row if the target's inode can stand for it.
    fn assign<'a>(&mut self, pair: &'a Pair) -> Option<&'a InodeRow> {
        let (row, copy) = rows(pair)?;
        // An object may be a version, which no patch must alter.
        let is_replaced = row.kind() == InodeKind::File
            && pair[1].as_ref().is_some_and(is_object)
            && (row.size, row.mtime_ns) != (copy.size, copy.mtime_ns);
        if is_replaced
            || (row.kind, row.rdev, &row.symlink_target)
                != (copy.kind, copy.rdev, &copy.symlink_target)
            || (row.encryption.is_some() && copy.encryption.is_none())
        {
            return None;
        }
        if !has_links(row) && !has_links(copy) {
            return Some(row);
        }
        if let Some(id) = self.copies.get(&row.object_id) {
            return (*id == copy.object_id).then_some(row);
        }
        if !self.taken.insert(copy.object_id) {
            return None;
        }
        self.copies.insert(row.object_id, copy.object_id);
        Some(row)
    }
}

async fn has_equal_content(source: &Bucket, target: &Round<'_>, pair: &Pair) -> Result<bool> {
    let ([Some(original), Some(entry)], Some((row, copy))) = (pair, rows(pair)) else {
        return Ok(false);
    };
    let (files, has_stamp) = (
        [(source, original), (target.source, entry)],
        has_stamp_of(copy, row),
    );
    let meter = &target.meter;
    // Checksums alone prove too little: all pages of a database that end in their own CRC-32C have the same one.
    Ok(match compare::content(files, has_stamp, meter).await? {
        Verdict::Equal => !is_incomplete(copy),
        Verdict::Unreadable(0, error) if has_stamp => {
            meter.name(
                &entry.path,
                format!("keeps its copy, but is unreadable at {source}: {error}"),
            );
            true
        }
        _ => false,
    })
}

/// False for hard links, because a new name finds its inode through the others, and for locks, which the OM compares.
fn has_equal_attributes(pair: &Pair) -> bool {
    let plain = |it: &InodeRow| {
        let times = (it.mtime_ns, it.ctime_ns, it.btime_ns);
        (
            times,
            it.implied,
            it.kept,
            it.follows_parent,
            it.preallocated,
            it.version_id(),
        )
    };
    rows(pair).is_some_and(|(a, b)| {
        [a, b].iter().all(|it| !has_links(it) && it.lock.is_none())
            && a.has_rights_of(b)
            && plain(a) == plain(b)
            && (&a.owner, &a.tags, &a.metadata) == (&b.owner, &b.tags, &b.metadata)
    })
}

/// Whether only the target has this noncurrent version. It stays.
fn is_history([original, copy]: &Pair) -> bool {
    original.is_none() && row_of(copy.as_ref()).is_some_and(|it| it.noncurrent_key().is_some())
}

fn rows([original, copy]: &Pair) -> Option<(&InodeRow, &InodeRow)> {
    row_of(original.as_ref()).zip(row_of(copy.as_ref()))
}

fn is_object(entry: &TreeEntry) -> bool {
    entry
        .r#ref
        .as_ref()
        .and_then(|it| it.dir)
        .is_some_and(|it| it.is_object_store())
}

/// The source may have lost a lock, even if its entry has changed later.
fn has_stronger_lock(copy: &InodeRow, row: &InodeRow) -> bool {
    let (own, other) = (copy.object_lock(), row.object_lock());
    (own.legal_hold() && !other.legal_hold())
        || own.mode > other.mode
        || own.until.map(|it| it.wall_ms) > other.until.map(|it| it.wall_ms)
}

fn is_incomplete(row: &InodeRow) -> bool {
    row.receipt.as_ref().is_some_and(|it| !it.is_complete)
}

fn has_links(row: &InodeRow) -> bool {
    row.nlink > 1 && row.kind() != InodeKind::Directory
}
