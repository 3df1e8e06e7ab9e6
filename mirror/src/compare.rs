//! Compares the snapshots of two buckets, which may be in different clusters.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ozone_client::proto::{EntryChange, InodeKind, InodeRow, TreeEntry};

use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::source::{Piece, Round, detached, inode_of, read, row_of, steps};

/// A smaller file is read, which takes fewer requests than its checksums.
const MIN_CHECKSUMMED_BYTES: u64 = 256 << 10;
/// The bytes that one compared checksum covers.
const CHECKSUM_STEP: u64 = 16 << 20;

/// The entries of one path at the source and at the target.
pub(crate) type Pair = [Option<TreeEntry>; 2];

/// Pairs the entries of two rounds without a base. Those that only one has come last, and stay in memory until then.
pub(crate) fn pairs<'a>(
    source: &'a Round<'_>,
    target: &'a Round<'_>,
) -> BoxStream<'a, Result<Pair>> {
    join([source.changes(), target.changes()])
}

/// Like [`pairs`], for any two listings.
pub(crate) fn join(
    pages: [BoxStream<'_, Result<Vec<EntryChange>>>; 2],
) -> BoxStream<'_, Result<Pair>> {
    let join = Join {
        pages: pages.map(Some),
        waiting: Default::default(),
    };
    stream::try_unfold(join, Join::step)
        .map_ok(|pairs| stream::iter(pairs).map(Result::Ok))
        .try_flatten()
        .boxed()
}

struct Join<'a> {
    /// `None` after the last page.
    pages: [Option<BoxStream<'a, Result<Vec<EntryChange>>>>; 2],
    /// The entries that the other side has not listed yet, by path.
    waiting: [HashMap<Bytes, TreeEntry>; 2],
}

impl Join<'_> {
    /// Both sides list in the same order, so the one with fewer waiting entries is behind.
    async fn step(mut self) -> Result<Option<(Vec<Pair>, Self)>> {
        let side = match &self.pages {
            [Some(_), Some(_)] => usize::from(self.waiting[1].len() < self.waiting[0].len()),
            [source, _] => usize::from(source.is_none()),
        };
        let mut pairs = Vec::new();
        let Some(pages) = &mut self.pages[side] else {
            pairs.extend(self.waiting[0].drain().map(|(_, it)| [Some(it), None]));
            pairs.extend(self.waiting[1].drain().map(|(_, it)| [None, Some(it)]));
            return Ok((!pairs.is_empty()).then_some((pairs, self)));
        };
        let page = pages.try_next().await?;
        if page.is_none() {
            self.pages[side] = None;
        }
        for entry in page.into_iter().flatten().filter_map(|it| it.new) {
            if let Some(other) = self.waiting[1 - side].remove(&entry.path) {
                let mut pair = [Some(entry), Some(other)];
                pair.swap(0, side);
                pairs.push(pair);
            } else {
                let entry = detached(&entry)?;
                self.waiting[side].insert(entry.path.clone(), entry);
            }
        }
        Ok(Some((pairs, self)))
    }
}

/// Returns the source's object ids of the entries that a round has skipped, given its snapshots at both ends.
///
/// A file gets the times of the source only with its last data, and no user can set the ctime. A rollback can change the
/// ctime of a good copy, which is then sent once more.
pub(crate) async fn outdated(source: &Round<'_>, target: &Round<'_>) -> Result<HashSet<u64>> {
    let (mut pairs, mut ids) = (pairs(source, target), HashSet::new());
    while let Some([original, copy]) = pairs.try_next().await? {
        if let Some(row) = row_of(original.as_ref())
            && row_of(copy.as_ref()).is_none_or(|it| !has_stamp_of(it, row))
        {
            ids.insert(row.object_id);
        }
    }
    Ok(ids)
}

pub(crate) fn has_stamp_of(copy: &InodeRow, row: &InodeRow) -> bool {
    let stamp = |it: &InodeRow| (it.size, it.mtime_ns, it.ctime_ns);
    copy.kind == row.kind
        && copy.receipt.as_ref().is_none_or(|it| it.is_complete)
        && (row.kind() != InodeKind::File || stamp(copy) == stamp(row))
}

pub(crate) enum Verdict {
    Equal,
    Different,
    /// The position of the file that has failed, and its error.
    Unreadable(usize, MirrorError),
}

/// Reads two entries, except where both have holes.
pub(crate) async fn content(files: [(&Bucket, &TreeEntry); 2], meter: &Meter) -> Result<Verdict> {
    let Some((a, b)) = files[0].1.row.as_ref().zip(files[1].1.row.as_ref()) else {
        return Ok(Verdict::Different);
    };
    let is_file = a.kind() == InodeKind::File;
    if (a.kind, a.rdev, &a.symlink_target) != (b.kind, b.rdev, &b.symlink_target)
        || (is_file && a.size != b.size)
    {
        return Ok(Verdict::Different);
    }
    if !is_file || a.size == 0 {
        return Ok(Verdict::Equal);
    }
    let (mut ranges, mut readers) = (Vec::new(), Vec::new());
    for (Bucket { client, .. }, entry) in files {
        let file = entry.r#ref.clone().unwrap_or_default();
        ranges.extend(client.objects().changed_ranges(None, &file).await?);
        readers.push(Arc::new(client.data().reader(inode_of(entry))));
    }
    ranges.sort_by_key(|it| it.range.start);
    let mut compared = 0;
    for mut data in ranges {
        data.range.start = data.range.start.max(compared);
        compared = compared.max(data.range.end);
        for step in steps(data) {
            meter
                .pass((step.range.end - step.range.start) as usize)
                .await;
            match tokio::join!(
                read(readers[0].clone(), step.clone()),
                read(readers[1].clone(), step)
            ) {
                (_, Err(error @ MirrorError::Unreadable(_))) => {
                    return Ok(Verdict::Unreadable(1, error));
                }
                (Err(error @ MirrorError::Unreadable(_)), _) => {
                    return Ok(Verdict::Unreadable(0, error));
                }
                (Err(error), _) | (_, Err(error)) => return Err(error),
                (Ok(Piece::Data(_, a)), Ok(Piece::Data(_, b))) if a == b => {}
                _ => return Ok(Verdict::Different),
            }
        }
    }
    Ok(Verdict::Equal)
}

/// Whether the checksums on the datanodes show two files to be equal. Otherwise only their [`content`] can decide.
pub(crate) async fn has_equal_checksums(files: [(&Bucket, &TreeEntry); 2]) -> bool {
    let (mut maps, mut readers) = (Vec::new(), Vec::new());
    for (Bucket { client, .. }, entry) in files {
        // The stored checksums of an encrypted file cover its ciphertext.
        if entry
            .row
            .as_ref()
            .is_none_or(|it| it.allocated < MIN_CHECKSUMMED_BYTES || it.encryption.is_some())
        {
            return false;
        }
        let file = entry.r#ref.clone().unwrap_or_default();
        let Ok(map) = client.objects().changed_ranges(None, &file).await else {
            return false;
        };
        maps.push(map);
        readers.push(client.data().reader(inode_of(entry)));
    }
    if maps[0] != maps[1] {
        return false;
    }
    for data in &maps[0] {
        for start in data.range.clone().step_by(CHECKSUM_STEP as usize) {
            let step = start..data.range.end.min(start.saturating_add(CHECKSUM_STEP));
            let sums = tokio::try_join!(readers[0].crc32c(step.clone()), readers[1].crc32c(step));
            if !sums.is_ok_and(|(a, b)| a == b) {
                return false;
            }
        }
    }
    true
}
