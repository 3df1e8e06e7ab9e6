//! The change feed: the rows that recent commands have written, by log index (docs/design/metadata.md).
//!
//! A new reader gets a fuzzy checkpoint: each reply has the changes since the last one, and then the next page of the
//! tables. A page is never older than the changes before it, and a change that is repeated does no harm, so the copy
//! equals the tables once the reader has caught up. Every member keeps the feed, so a reader survives a failover.
//!
//! A reader that has missed changes keeps its rows, and repairs them by a [`comparison`] while it follows the feed.

mod stamps;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use ozone_kv::{Batch, Op};
use ozone_om_schema::comparison;
use ozone_proto::monitor::{CopyCursor, FollowRequest, FollowResponse, RowChange};
use parking_lot::Mutex;

use self::stamps::Stamps;
use crate::error::Result;
use crate::store::rows::Rows;
use crate::store::{Store, secrets};
use crate::tables::OBSERVED;

/// Bytes of changes after which a reply ends, and likewise of copied rows.
const REPLY_BYTES: usize = 4 << 20;
const PAGE_ROWS: usize = 250;
/// Memory of a change beyond its key and value.
const CHANGE_OVERHEAD: usize = 96;

/// The observed changes of one write of the database.
struct Entry {
    /// The log index of its last command.
    index: u64,
    bytes: usize,
    changes: Vec<Op>,
}

struct State {
    /// All changes after this index are kept.
    first: u64,
    last: u64,
    bytes: usize,
    entries: VecDeque<Arc<Entry>>,
    stamps: Stamps,
}

pub struct Feed {
    capacity: usize,
    state: Mutex<State>,
}

/// Returns the table, the key and the new value of a change.
fn parts(op: &Op) -> (&'static str, &[u8], Option<&[u8]>) {
    debug_assert!(
        !matches!(op, Op::DeleteRange { .. }),
        "the feed cannot describe a range"
    );
    match op {
        Op::Put { table, key, value } => (table, key, Some(value)),
        Op::Delete { table, key }
        | Op::DeleteRange {
            table, low: key, ..
        } => (table, key, None),
    }
}

impl Feed {
    /// Begins after the command `index` of the database in `dir`, and keeps `capacity` bytes. Blocks.
    pub(crate) fn new(dir: &Path, index: u64, capacity: usize) -> Self {
        Self {
            capacity,
            state: Mutex::new(State {
                first: index,
                last: index,
                bytes: 0,
                entries: VecDeque::new(),
                stamps: Stamps::load(dir, index),
            }),
        }
    }

    /// Lets the next start shorten the comparisons of the readers that are behind. Follows a flush of the database in `dir`.
    pub fn save(&self, dir: &Path) {
        let encoded = {
            let state = self.state.lock();
            state.stamps.encode(state.last)
        };
        if let Err(error) = stamps::save(dir, &encoded) {
            tracing::warn!(%error, "cannot save the stamps of the change feed: after a restart, Recon may compare all rows");
        }
    }

    /// Returns the present position, and the slots that have changed since `position` if they are known.
    fn gap_after(&self, position: Option<u64>) -> (u64, Option<Vec<u8>>) {
        let state = self.state.lock();
        let known = position.filter(|it| *it <= state.last);
        (
            state.last,
            known.and_then(|it| state.stamps.changed_after(it)),
        )
    }

    /// Adds the changes of the commands up to `index`, which the database has already.
    pub(crate) fn publish(&self, index: u64, batch: Batch) {
        let is_observed = |op: &Op| {
            let (table, key, _) = parts(op);
            OBSERVED
                .iter()
                .any(|(observed, prefix)| observed.name == table && key.starts_with(prefix))
        };
        let mut changes: Vec<_> = batch.into_iter().filter(is_observed).collect();
        changes.shrink_to_fit();
        let sizes = changes
            .iter()
            .map(parts)
            .map(|(_, key, value)| key.len() + value.map_or(0, <[u8]>::len) + CHANGE_OVERHEAD);
        let bytes = sizes.sum();
        let state = &mut *self.state.lock();
        state.last = index;
        for (table, key, _) in changes.iter().map(parts) {
            state.stamps.note(table, key, index);
        }
        if bytes > 0 {
            state.bytes += bytes;
            state.entries.push_back(Arc::new(Entry {
                index,
                bytes,
                changes,
            }));
        }
        while state.bytes > self.capacity
            && let Some(oldest) = state.entries.pop_front()
        {
            (state.first, state.bytes) = (oldest.index, state.bytes - oldest.bytes);
        }
    }

    /// Returns the next entries after `position`, the position after them, and whether more follow. Returns `None` if
    /// the feed does not have them.
    fn after(&self, position: u64) -> Option<(Vec<Arc<Entry>>, u64, bool)> {
        let state = self.state.lock();
        if !(state.first..=state.last).contains(&position) {
            return None;
        }
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in state.entries.range(
            state
                .entries
                .partition_point(|entry| entry.index <= position)..,
        ) {
            entries.push(entry.clone());
            bytes += entry.bytes;
            if bytes >= REPLY_BYTES {
                return Some((entries, entry.index, true));
            }
        }
        Some((entries, state.last, false))
    }
}

/// Answers `Follow`, except for the cluster id. Blocks.
pub fn follow(store: &Store, request: &FollowRequest) -> Result<FollowResponse> {
    let mut response = FollowResponse {
        cursor: request.cursor.clone(),
        ..FollowResponse::default()
    };
    match request
        .position
        .and_then(|position| store.feed.after(position))
    {
        Some((entries, position, more)) => {
            let changes = entries.iter().flat_map(|entry| &entry.changes).map(parts);
            let newest: BTreeMap<_, _> = changes
                .map(|(table, key, value)| ((table, key), value))
                .collect();
            let change = |((table, key), value): ((_, &[u8]), Option<&[u8]>)| {
                row_change(table, key.to_vec(), value.map(<[u8]>::to_vec))
            };
            response.changes = newest.into_iter().map(change).collect();
            (response.position, response.more) = (position, more);
        }
        None => {
            let missed = request.position.filter(|_| request.accepts_gap);
            let (position, changed) = store.feed.gap_after(missed);
            (response.position, response.gap) = (position, missed.is_some());
            response.changed = changed.map(Into::into);
            if !response.gap {
                (response.restart, response.cursor) = (true, Some(CopyCursor::default()));
            }
        }
    }
    // A reader that falls behind would need a further comparison.
    if !response.more {
        copy_pages(store, &mut response)?;
        if let Some(ranges) = &request.comparison
            && request.cursor.is_none()
            && !response.restart
        {
            let found = comparison::differences(store, ranges, secrets::without_secrets)?;
            response.differences = Some(found);
        }
    }
    response.more |= response.cursor.is_some();
    Ok(response)
}

fn row_change(table: &str, key: Vec<u8>, value: Option<Vec<u8>>) -> RowChange {
    RowChange {
        table: table.to_owned(),
        key: key.into(),
        value: value.map(|value| secrets::without_secrets(table, value).into()),
    }
}

fn copy_pages(rows: &impl Rows, response: &mut FollowResponse) -> Result<()> {
    let mut bytes = 0;
    while let Some(cursor) = response.cursor.take_if(|_| bytes < REPLY_BYTES) {
        let Some((table, prefix)) = OBSERVED.get(cursor.table as usize) else {
            break;
        };
        let page = rows.scan_raw(*table, prefix, cursor.after.as_deref(), PAGE_ROWS)?;
        let after = page
            .last()
            .filter(|_| page.len() == PAGE_ROWS)
            .map(|(key, _)| key.clone().into());
        response.cursor = Some(CopyCursor {
            table: cursor.table + u32::from(after.is_none()),
            after,
        });
        for (key, value) in page {
            bytes += key.len() + value.len();
            response
                .changes
                .push(row_change(table.name, key, Some(value)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ozone_kv::{DbOptions, EncodeKey, RowSource, TableSpec, WriteTarget};
    use ozone_om_schema::{Counter, LastCommandKey, OwnerKey, TokenKey, partitions};
    use ozone_proto::ids::BucketId;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::tables;

    #[derive(Default)]
    struct Reader {
        request: FollowRequest,
        rows: BTreeMap<(String, Vec<u8>), Vec<u8>>,
        restarts: usize,
    }

    impl Reader {
        fn step(&mut self, store: &Store) -> bool {
            let response = follow(store, &self.request).unwrap();
            if response.restart {
                self.restarts += 1;
                self.rows.clear();
            }
            for RowChange { table, key, value } in response.changes {
                match value {
                    Some(value) => self.rows.insert((table, key.into()), value.into()),
                    None => self.rows.remove(&(table, key.into())),
                };
            }
            (self.request.position, self.request.cursor) =
                (Some(response.position), response.cursor);
            response.more
        }
    }

    fn write(
        store: &Store,
        index: u64,
        changes: impl IntoIterator<Item = (TableSpec, Vec<u8>, Option<Vec<u8>>)>,
    ) {
        let mut rows = store.overlay();
        for (table, key, value) in changes {
            match value {
                Some(value) => rows.put(table.name, key, value),
                None => rows.delete(table.name, key),
            }
        }
        store.write_commands(rows, Some(index)).unwrap();
    }

    #[test]
    fn a_copy_that_is_taken_during_writes_converges_and_begins_again_only_after_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), DbOptions::without_wal(), 8 << 20).unwrap();
        let (mut rng, mut reader, mut index) =
            (rand::rngs::StdRng::seed_from_u64(1), Reader::default(), 0);
        let mut change = |rows: usize| {
            index += 1;
            let random = |_| {
                let key = rng.random_range(0..3000u32).to_be_bytes().to_vec();
                (
                    tables::FILE.spec(),
                    key,
                    rng.random_ratio(4, 5).then(|| vec![rng.random(); 16 << 10]),
                )
            };
            write(&store, index, (0..rows).map(random));
        };
        change(4000);
        let mut steps = 0;
        while reader.step(&store) {
            steps += 1;
            change(100);
        }
        assert!(steps >= 3, "the copy took one reply");
        let stored = || {
            store
                .scan_raw(tables::FILE.spec(), &[], None, usize::MAX)
                .unwrap()
                .into_iter()
        };
        let equal = |reader: &Reader| {
            stored().eq(reader
                .rows
                .iter()
                .map(|((_, key), value)| (key.clone(), value.clone())))
        };
        assert!(equal(&reader) && reader.restarts == 1);
        change(3000);
        while reader.step(&store) {}
        assert!(equal(&reader) && reader.restarts == 2);
    }

    #[test]
    fn the_secrets_of_extents_are_not_in_the_feed_or_the_copy() {
        use ozone_proto::namespace::{
            BlockSource, Extent, InodeRow, PartRow, Secret, extent::Source,
        };
        use prost::Message;

        let rows = |secret| {
            let source = Some(Source::Block(BlockSource {
                local: 1,
                secret,
                ..Default::default()
            }));
            let file = InodeRow {
                extents: vec![Extent {
                    source,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let part = PartRow {
                inode: Some(file.clone()),
                ..Default::default()
            };
            let (file, part) = (file.encode_to_vec(), part.encode_to_vec());
            [
                (tables::FILE.spec(), file.clone()),
                (tables::INODE.spec(), file.clone()),
                (tables::KEY.spec(), file),
                (tables::MULTIPART_PARTS.spec(), part),
            ]
        };
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), DbOptions::without_wal(), 1 << 20).unwrap();
        let (mut early, mut late) = (Reader::default(), Reader::default());
        early.step(&store);
        let stored = rows(Some(Secret::generate(|| 7)));
        write(
            &store,
            1,
            stored.map(|(table, row)| (table, vec![1], Some(row))),
        );
        for reader in [&mut early, &mut late] {
            reader.step(&store);
            assert!(
                reader
                    .rows
                    .values()
                    .eq(rows(None).iter().map(|(_, row)| row))
            );
        }
        for (table, row) in rows(None) {
            let table = OBSERVED.iter().position(|it| it.0 == table).unwrap() as u32;
            late.request.comparison = Some(ozone_proto::monitor::Comparison {
                cursor: Some(CopyCursor { table, after: None }),
                ranges: vec![Default::default()],
                repeat: false,
                changed: None,
            });
            let found = follow(&store, &late.request).unwrap().differences.unwrap();
            assert_eq!(found.rows[0].value, Some(row.into()));
        }
    }

    #[test]
    fn secrets_tokens_and_content_are_not_in_the_feed_or_the_copy() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), DbOptions::without_wal(), 1 << 20).unwrap();
        let (mut early, mut late) = (Reader::default(), Reader::default());
        early.step(&store);
        let keys = [
            (tables::S3_SECRET.spec(), b"ann".to_vec()),
            (tables::INLINE.spec(), vec![1]),
            (tables::REPLY.spec(), vec![1]),
            (tables::TOKEN.spec(), TokenKey::new(1).encode()),
            (
                tables::OWNER_USAGE.spec(),
                OwnerKey::new(BucketId(1), "ann", 1).encode(),
            ),
        ];
        write(
            &store,
            1,
            keys.map(|(table, key)| (table, key, Some(vec![1]))),
        );
        for reader in [&mut early, &mut late] {
            reader.step(&store);
            let keys: Vec<_> = reader.rows.keys().map(|(_, key)| key.clone()).collect();
            assert_eq!(keys, [OwnerKey::new(BucketId(1), "ann", 1).encode()]);
        }
    }

    #[test]
    fn a_gap_names_the_changed_buckets_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Store::open(dir.path(), DbOptions::without_wal(), 0).unwrap();
        let key = |index: u64| format!("/v/bucket{index}/key").into_bytes();
        let put = |store: &Store, index| {
            let mut rows = store.overlay();
            rows.put(tables::KEY.name(), key(index), vec![1]);
            tables::LAST_COMMAND.put(&mut rows, &LastCommandKey, &Counter(index));
            store.write_commands(rows, Some(index)).unwrap();
            store.flush().unwrap();
        };
        let changed = |store: &Store, position| {
            let request = FollowRequest {
                position: Some(position),
                accepts_gap: true,
                ..FollowRequest::default()
            };
            follow(store, &request).unwrap().changed.map(Vec::from)
        };
        let only = |index| {
            let slot = partitions::slot(tables::KEY.name(), &key(index));
            Some(partitions::bitmap(slot.into_iter()))
        };
        let store = open();
        (1..=2).for_each(|index| put(&store, index));
        assert_eq!(changed(&store, 1), only(2));
        store.feed.save(store.db.path());
        drop(store);
        let store = open();
        assert_eq!(changed(&store, 1), only(2));
        // The saved stamps lack this change.
        put(&store, 3);
        drop(store);
        let store = open();
        put(&store, 4);
        assert_eq!((changed(&store, 2), changed(&store, 3)), (None, only(4)));
    }
}
