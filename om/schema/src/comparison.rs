//! Finds the differences between a copy of the [`OBSERVED`] tables and the OM's rows (docs/design/metadata.md).
//!
//! The reader sends a digest for each range of its rows. The OM returns its rows of the ranges that differ. Each call
//! does a bounded amount of work. Both skip the [partitions](crate::partitions) that have not changed during the gap.

use ozone_kv::{Row, RowSource};
use ozone_proto::monitor::{Comparison, CopyCursor, Differences, KeySpan, RangeDigest, RowChange};
use sha2::{Digest, Sha256};

use crate::OBSERVED;
use crate::partitions::Changed;

/// Rows of the reader in one range. One changed row costs the transfer of all.
const RANGE_ROWS: usize = 64;
/// Ranges, and bytes of rows, after which one call stops reading.
const MAX_RANGES: usize = 512;
const MAX_BYTES: usize = 4 << 20;
const DIGEST_BYTES: usize = 16;

fn digest(rows: &[Row]) -> Vec<u8> {
    let mut hash = Sha256::new();
    for field in rows.iter().flat_map(|(key, value)| [key, value]) {
        hash.update((field.len() as u64).to_be_bytes());
        hash.update(field);
    }
    hash.finalize()[..DIGEST_BYTES].to_vec()
}

fn bytes_of(rows: &[Row]) -> usize {
    rows.iter().map(|(key, row)| key.len() + row.len()).sum()
}

/// Returns the rows of `source` that the `comparison` covers, and its cursor.
fn begin<'a, S>(source: &'a S, comparison: &'a Comparison) -> (Changed<'a, S>, CopyCursor) {
    let bitmap = comparison.changed.as_deref();
    let cursor = comparison.cursor.clone().unwrap_or_default();
    (Changed { source, bitmap }, cursor)
}

/// Returns the next ranges of the reader's `copy`.
pub fn digests<S: RowSource>(
    copy: &S,
    comparison: &Comparison,
) -> Result<Vec<RangeDigest>, S::Error> {
    let (copy, cursor) = begin(copy, comparison);
    let (mut ranges, mut after, mut bytes) = (Vec::new(), cursor.after.clone(), 0);
    let Some((table, prefix)) = OBSERVED.get(cursor.table as usize) else {
        return Ok(ranges);
    };
    loop {
        let rows = copy.scan((*table, prefix), (after.as_deref(), None), RANGE_ROWS)?;
        bytes += bytes_of(&rows);
        after = rows.get(RANGE_ROWS - 1).map(|(key, _)| key.clone().into());
        ranges.push(RangeDigest {
            last: after.clone(),
            digest: digest(&rows).into(),
        });
        if after.is_none() || ranges.len() == MAX_RANGES || bytes >= MAX_BYTES {
            return Ok(ranges);
        }
    }
}

/// Compares the reader's ranges with `source`. `visible` returns a value of a table as the reader stores it.
pub fn differences<S: RowSource>(
    source: &S,
    comparison: &Comparison,
    visible: impl Fn(&str, Vec<u8>) -> Vec<u8>,
) -> Result<Differences, S::Error> {
    let (source, mut cursor) = begin(source, comparison);
    let (mut found, mut bytes) = (Differences::default(), 0);
    let Some((table, prefix)) = OBSERVED.get(cursor.table as usize) else {
        return Ok(found);
    };
    let (mut ranges, mut is_split) = (comparison.ranges.iter().peekable(), false);
    for _ in 0..MAX_RANGES {
        let Some(range) = ranges.peek().filter(|_| bytes < MAX_BYTES) else {
            break;
        };
        let mut rows = source.scan(
            (*table, prefix),
            (cursor.after.as_deref(), range.last.as_deref()),
            RANGE_ROWS + 1,
        )?;
        bytes += bytes_of(&rows);
        rows.retain(|(key, _)| range.last.as_deref().is_none_or(|last| &key[..] <= last));
        let rows = rows.into_iter();
        let rows: Vec<Row> = rows
            .map(|(key, row)| (key, visible(table.name, row)))
            .collect();
        // A range that has grown takes several steps, and each replaces its part.
        let differs = is_split || digest(&rows)[..] != range.digest[..];
        is_split = rows.len() > RANGE_ROWS;
        let last = if is_split {
            rows.last().map(|(key, _)| key.clone().into())
        } else {
            ranges.next().and_then(|range| range.last.clone())
        };
        let after = std::mem::replace(&mut cursor.after, last.clone());
        if differs {
            found.spans.push(KeySpan { after, last });
            found
                .rows
                .extend(rows.into_iter().map(|(key, row)| RowChange {
                    table: table.name.to_owned(),
                    key: key.into(),
                    value: Some(row.into()),
                }));
        }
        if cursor.after.is_none() {
            cursor.table += 1;
            break;
        }
    }
    found.next = Some(cursor);
    Ok(found)
}

/// Returns the removals of the reader's rows in `spans`. They must lie in ranges that [`digests`] has returned for
/// `comparison` and the same state of `copy`.
pub fn removals<S: RowSource>(
    copy: &S,
    comparison: &Comparison,
    spans: &[KeySpan],
) -> Result<Vec<RowChange>, S::Error> {
    let ((copy, cursor), mut removals) = (begin(copy, comparison), Vec::new());
    let Some((table, prefix)) = OBSERVED.get(cursor.table as usize) else {
        return Ok(removals);
    };
    for span in spans {
        let mut rows = copy.scan(
            (*table, prefix),
            (span.after.as_deref(), span.last.as_deref()),
            RANGE_ROWS,
        )?;
        rows.retain(|(key, _)| span.last.as_deref().is_none_or(|last| &key[..] <= last));
        removals.extend(rows.into_iter().map(|(key, _)| RowChange {
            table: table.name.to_owned(),
            key: key.into(),
            value: None,
        }));
    }
    Ok(removals)
}
