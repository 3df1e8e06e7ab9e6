//! Sums that the OM does not keep. Each follows from single rows, so a change of a row updates it exactly.

use ozone_common::size_bins::{BINS, bin_of};
use ozone_kv::{KeyCodec, TableSpec};
use ozone_model::ContentUsage;
use ozone_om_schema as tables;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockRefRow, BucketRow, InodeKind, InodeRow, Usage};

use super::{Result, TOTALS, View};

/// Deeper prefixes of an object store have no total, so that a key costs a bounded number of rows.
const MAX_PREFIX_DEPTH: usize = 32;
/// No UTF-8 text has this byte.
const SEPARATOR: u8 = 0xff;

/// The name of a sum. Its `names` is a number of rows.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Total<'a> {
    /// The files of one size bin in a bucket, which is named by the start of the keys of its rows.
    Sizes {
        is_flat: bool,
        bucket: &'a [u8],
        bin: usize,
    },
    /// The keys of an object store below `parent` + `name`. `parent` is `/volume/bucket/` and any prefixes.
    Prefix {
        parent: &'a [u8],
        name: &'a [u8],
    },
    /// The bytes of a container that files and uploads refer to.
    Referenced {
        container: u64,
    },
    /// The bytes of a container that only snapshots refer to.
    Retained {
        container: u64,
    },
    /// The same bytes by bucket id.
    Snapshots {
        bucket: u64,
    },
    /// The bytes of a container that compaction has found to be needed only by snapshots.
    Pinned {
        container: u64,
    },
    /// The bytes in the blocks of a container that no file or snapshot needs.
    Garbage {
        container: u64,
    },
    /// Files that wait to be purged.
    Deleted {
        bucket: u64,
    },
    /// Exists if the directory with this key has a quota. The OM has no list of those.
    Quota {
        directory: &'a [u8],
    },
    DeletedDirectories,
    FreedBlocks,
    OpenKeys,
    Uploads,
    Parts,
}

impl Total<'_> {
    pub(super) fn key(self) -> Vec<u8> {
        let numbered =
            |kind: u8, number: u64| [&[TOTALS, kind][..], &number.to_be_bytes()].concat();
        match self {
            Self::Sizes {
                is_flat,
                bucket,
                bin,
            } => [
                &[TOTALS, 0, is_flat.into()],
                bucket,
                &[SEPARATOR, bin as u8],
            ]
            .concat(),
            Self::Prefix { parent, name } => [&[TOTALS, 1], parent, &[SEPARATOR], name].concat(),
            Self::Referenced { container } => numbered(2, container),
            Self::Retained { container } => numbered(3, container),
            Self::Snapshots { bucket } => numbered(4, bucket),
            Self::Deleted { bucket } => numbered(5, bucket),
            Self::DeletedDirectories => vec![TOTALS, 6],
            Self::FreedBlocks => vec![TOTALS, 7],
            Self::OpenKeys => vec![TOTALS, 8],
            Self::Uploads => vec![TOTALS, 9],
            Self::Parts => vec![TOTALS, 10],
            Self::Pinned { container } => numbered(11, container),
            Self::Garbage { container } => numbered(12, container),
            Self::Quota { directory } => [&[TOTALS, 13], directory].concat(),
        }
    }
}

/// Whether [`derive`] finds anything in the rows of `table`.
pub(super) fn depend_on(table: TableSpec) -> bool {
    use tables::{BUCKET, BUCKET_ID, DIRECTORY, SNAPSHOT_INFO, VOLUME};
    ![
        VOLUME.spec(),
        BUCKET.spec(),
        BUCKET_ID.spec(),
        SNAPSHOT_INFO.spec(),
        DIRECTORY.spec(),
    ]
    .contains(&table)
}

fn one(inode: Option<&InodeRow>) -> Usage {
    Usage {
        names: 1,
        ..inode.map(InodeRow::content_usage).unwrap_or_default()
    }
}

fn reference(row: &BlockRefRow) -> Usage {
    Usage {
        names: 1,
        size: row.bytes.cast_signed(),
        ..Usage::default()
    }
}

/// Passes the share of one row in each sum to `add`. Returns the object id if the row is a file with blocks.
pub(super) fn derive(
    table: TableSpec,
    key: &[u8],
    row: &[u8],
    add: &mut dyn FnMut(Total<'_>, Usage),
) -> Result<Option<u64>> {
    if table == tables::FILE.spec() {
        return Ok(of_inode(false, key, &tables::FILE.decode_value(row)?, add));
    } else if table == tables::INODE.spec() {
        return Ok(of_inode(false, key, &tables::INODE.decode_value(row)?, add));
    } else if table == tables::KEY.spec() {
        return Ok(of_inode(true, key, &tables::KEY.decode_value(row)?, add));
    } else if table == tables::BLOCK_REF.spec() {
        let key = tables::BLOCK_REF.decode_key(key)?;
        // The next table has the references of snapshots too.
        if key.birth.is_none() {
            let container = key.block.container.0;
            add(
                Total::Referenced { container },
                reference(&tables::BLOCK_REF.decode_value(row)?),
            );
        }
    } else if table == tables::SNAPSHOT_BLOCK.spec() {
        let key = tables::SNAPSHOT_BLOCK.decode_key(key)?;
        let (container, bucket) = (key.block.container.0, key.bucket.0);
        let usage = reference(&tables::SNAPSHOT_BLOCK.decode_value(row)?);
        add(Total::Retained { container }, usage);
        add(Total::Snapshots { bucket }, usage);
    } else if table == tables::META {
        if key.starts_with(tables::BlockKey::TAG) {
            let container = tables::BLOCK.decode_key(key)?.block.container.0;
            let row = tables::BLOCK.decode_value(row)?;
            let bytes = |bytes: u64| Usage {
                size: bytes.cast_signed(),
                ..Usage::default()
            };
            let kept = row.trimmed.saturating_add_signed(row.needed.max(0));
            add(Total::Pinned { container }, bytes(row.pinned));
            add(
                Total::Garbage { container },
                bytes(row.length.saturating_sub(kept)),
            );
        }
    } else if table == tables::DIRECTORY_ID.spec() {
        if tables::DIRECTORY_ID.decode_value(row)?.quota.is_some() {
            add(Total::Quota { directory: key }, one(None));
        }
    } else if table == tables::DELETED.spec() {
        let row = tables::DELETED.decode_value(row)?;
        let bucket = row.bucket_id;
        add(Total::Deleted { bucket }, one(row.inode.as_ref()));
    } else if table == tables::DELETED_DIRECTORY.spec() {
        add(Total::DeletedDirectories, one(None));
    } else if table == tables::FREED_BLOCK.spec() {
        add(Total::FreedBlocks, one(None));
    } else if table == tables::OPEN_KEY.spec() {
        let row = tables::OPEN_KEY.decode_value(row)?;
        add(Total::OpenKeys, one(row.inode.as_ref()));
    } else if table == tables::MULTIPART_INFO.spec() {
        add(Total::Uploads, one(None));
    } else if table == tables::MULTIPART_PARTS.spec() {
        let row = tables::MULTIPART_PARTS.decode_value(row)?;
        add(Total::Parts, one(row.inode.as_ref()));
    } else {
        debug_assert!(!depend_on(table), "{table:?} has no sums");
    }
    Ok(None)
}

fn of_inode(
    is_flat: bool,
    key: &[u8],
    inode: &InodeRow,
    add: &mut dyn FnMut(Total<'_>, Usage),
) -> Option<u64> {
    let mut slashes = key
        .iter()
        .enumerate()
        .filter(|(_, byte)| **byte == b'/')
        .map(|(at, _)| at + 1)
        .skip(2);
    let mut start = slashes.next()?;
    if inode.kind() == InodeKind::File {
        add(
            Total::Sizes {
                is_flat,
                bucket: &key[..start],
                bin: bin_of(inode.size),
            },
            one(None),
        );
    }
    for end in slashes.take(if is_flat { MAX_PREFIX_DEPTH } else { 0 }) {
        add(
            Total::Prefix {
                parent: &key[..start],
                name: &key[start..end - 1],
            },
            one(Some(inode)),
        );
        start = end;
    }
    let has_blocks = inode.extents_in_table
        || inode
            .extents
            .iter()
            .any(|extent| matches!(extent.source, Some(Source::Block(_))));
    has_blocks.then_some(inode.object_id)
}

impl View<'_> {
    pub(crate) fn total(&self, total: Total<'_>) -> Result<Usage> {
        Ok(self.decoded(&total.key())?.unwrap_or_default())
    }

    /// Returns all sums of a kind that has a number, with their numbers.
    pub(crate) fn totals(&self, kind: impl Fn(u64) -> Total<'static>) -> Result<Vec<(u64, Usage)>> {
        let mut all = Vec::new();
        self.visit_stored(&kind(0).key()[..2], |key, usage| {
            all.extend(
                key.last_chunk()
                    .map(|number| (u64::from_be_bytes(*number), usage)),
            );
            Ok(true)
        })?;
        Ok(all)
    }

    /// Like [`totals`](Self::totals), for up to `limit` sums that follow `after` and have its kind.
    pub(crate) fn totals_after(&self, after: Total<'_>, limit: usize) -> Result<Vec<(u64, Usage)>> {
        let after = after.key();
        let page = self.page(&after[..2], &ozone_kv::key_after(&after), limit)?;
        let numbered =
            |(key, usage): (Vec<u8>, Usage)| Some((u64::from_be_bytes(*key.last_chunk()?), usage));
        Ok(page.into_iter().filter_map(numbered).collect())
    }

    /// Returns up to `limit` directories that have a quota.
    pub(crate) fn directories_with_quota(&self, limit: usize) -> Result<Vec<tables::InodeKey>> {
        let mut found = Vec::new();
        self.visit_stored(&Total::Quota { directory: &[] }.key(), |key, _: Usage| {
            found.push(tables::DIRECTORY_ID.decode_key(&key[1..])?);
            Ok(found.len() < limit)
        })?;
        Ok(found)
    }

    /// Returns the number of files of a bucket in each size bin.
    pub(crate) fn sizes(&self, bucket: &BucketRow) -> Result<[i64; BINS]> {
        let (is_flat, rows, mut bins) = (
            super::tree::is_flat(bucket),
            super::tree::rows_prefix(bucket),
            [0; BINS],
        );
        let first = Total::Sizes {
            is_flat,
            bucket: &rows,
            bin: 0,
        }
        .key();
        self.visit_stored(&first[..first.len() - 1], |key, usage: Usage| {
            if let Some(count) = key.last().and_then(|bin| bins.get_mut(usize::from(*bin))) {
                *count = usage.names;
            }
            Ok(true)
        })?;
        Ok(bins)
    }
}
