//! Compares the snapshots of two buckets, which may be in different clusters.

use std::collections::HashSet;
use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ozone_client::FileReader;
use ozone_client::objects::ChangedRange;
use ozone_client::proto::{InodeKind, InodeRow, TreeEntry};

use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::join::{Listing, Pair, join};
use crate::meter::Meter;
use crate::source::{Piece, Round, inode_of, read, read_failure, row_of, steps};

/// A smaller file is read, which takes fewer requests than its checksums.
const MIN_CHECKSUMMED_BYTES: u64 = 256 << 10;
/// The bytes that one compared checksum covers.
const CHECKSUM_STEP: u64 = 16 << 20;

/// Pairs the entries of two rounds without a base.
pub(crate) fn pairs<'a>(
    source: &'a Round<'_>,
    target: &'a Round<'_>,
) -> BoxStream<'a, Result<Pair>> {
    join(move || [listing(source), listing(target)])
}

/// Returns the entries of a round without a base.
pub(crate) fn listing<'a>(round: &'a Round<'_>) -> Listing<'a> {
    round
        .changes()
        .map_ok(|page| stream::iter(page.into_iter().filter_map(|it| it.new)).map(Result::Ok))
        .try_flatten()
        .boxed()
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

/// Reads two entries, except where both have holes. With `trusts_checksums`, equal checksums on the datanodes suffice.
pub(crate) async fn content(
    files: [(&Bucket, &TreeEntry); 2],
    trusts_checksums: bool,
    meter: &Meter,
) -> Result<Verdict> {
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
    let (mut maps, mut readers) = (Vec::<Vec<ChangedRange>>::new(), Vec::new());
    for (bucket, entry) in files {
        match data_ranges(bucket, entry).await {
            Err(error @ MirrorError::Unreadable(_)) => {
                return Ok(Verdict::Unreadable(maps.len(), error));
            }
            map => maps.push(map?),
        }
        readers.push(Arc::new(bucket.client.data().reader(inode_of(entry))));
    }
    if trusts_checksums
        && is_checksummed(a)
        && is_checksummed(b)
        && maps[0] == maps[1]
        && has_equal_checksums(&readers, &maps[0]).await
    {
        return Ok(Verdict::Equal);
    }
    let mut ranges = maps.concat();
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

/// Asks the OM only about a file with holes.
async fn data_ranges(bucket: &Bucket, entry: &TreeEntry) -> Result<Vec<ChangedRange>> {
    if let Some(row) = entry.row.as_ref().filter(|it| it.allocated == it.size) {
        return Ok(vec![ChangedRange {
            range: 0..row.size,
            is_hole: false,
        }]);
    }
    let file = entry.r#ref.clone().unwrap_or_default();
    let ranges = bucket.client.objects().changed_ranges(None, &file).await;
    ranges.map_err(read_failure)
}

/// The stored checksums of an encrypted file cover its ciphertext.
fn is_checksummed(row: &InodeRow) -> bool {
    row.allocated >= MIN_CHECKSUMMED_BYTES && row.encryption.is_none()
}

/// Whether the checksums on the datanodes show two files to be equal. Otherwise only their bytes can decide.
async fn has_equal_checksums(readers: &[Arc<FileReader>], ranges: &[ChangedRange]) -> bool {
    for data in ranges {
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
