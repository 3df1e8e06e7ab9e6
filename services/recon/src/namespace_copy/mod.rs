//! Recon's copy of the OM's tables, with totals that are derived from it (docs/design/metadata.md). All functions block.
//!
//! One table of the database holds everything. The first byte of a key tells the kind of row: the position of an OM
//! table in [`OBSERVED`], or one of the constants here.

mod distribution;
mod folders;
#[cfg(test)]
mod tests;
mod totals;
mod tree;

use std::collections::BTreeMap;
use std::path::Path;

use ozone_kv::{
    Batch, Db, DbOptions, KvError, Machine, ReadView, RowSource, Snapshot, TableSpec, WriteTarget,
    key_after,
};
use ozone_om_schema::{OBSERVED, comparison};
use ozone_proto::monitor::{Comparison, CopyCursor, FollowRequest, FollowResponse, RowChange};
use ozone_proto::namespace::Usage;
use prost::Message;
use prost::bytes::Bytes;

pub(crate) use self::folders::Folder;
pub(crate) use self::totals::Total;
pub(crate) use self::tree::{Child, Node};

const ROWS: &str = "rows";
const TOTALS: u8 = 0xf0;
/// object id -> the key of the row of a file that has blocks
const FILES_BY_ID: u8 = 0xf1;
/// The next request to the OM.
const POSITION: &[u8] = &[0xf2];
/// Describes the form of the rows. Change [`FORMAT_VERSION`] with that of derived rows.
const FORMAT: &[u8] = &[0xf3];
const FORMAT_VERSION: u32 = 2;
const PAGE: usize = 1000;

/// The copy cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Database(#[from] KvError),
    #[error("undecodable row: {0}")]
    Row(#[from] prost::DecodeError),
    #[error(transparent)]
    Directory(#[from] std::io::Error),
}

pub(crate) type Result<T> = std::result::Result<T, CopyError>;

pub(crate) struct NamespaceCopy {
    db: Db,
}

fn stored_key(table: &str, key: &[u8]) -> Option<Vec<u8>> {
    let position = OBSERVED
        .iter()
        .position(|(observed, _)| observed.name == table)?;
    Some([&[u8::try_from(position).ok()?], key].concat())
}

fn key_in(table: TableSpec, key: &[u8]) -> Vec<u8> {
    let stored = stored_key(table.name, key);
    debug_assert!(stored.is_some(), "{table:?} is not observed");
    stored.unwrap_or_default()
}

fn format() -> Vec<u8> {
    let tables: Vec<_> = OBSERVED.iter().map(|(table, _)| table.name).collect();
    format!("{FORMAT_VERSION} {}", tables.join(" ")).into_bytes()
}

impl NamespaceCopy {
    /// Opens the copy in `dir`. One that is damaged is replaced by an empty one, unless another process has it open.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        let (path, specs) = (dir.join("namespace.db"), [TableSpec::lookup(ROWS)]);
        let options = DbOptions::default().sized_for(Machine::of_process());
        let db = match Db::open(&path, &specs, options.clone()) {
            Err(error) if !matches!(error, KvError::InUse { .. }) => {
                tracing::warn!(%error, "cannot open the copy of the namespace: taking a new one");
                std::fs::remove_dir_all(&path)?;
                Db::open(&path, &specs, options)?
            }
            opened => opened?,
        };
        Ok(Self { db })
    }

    /// Returns the request for the changes that the copy lacks.
    pub(crate) fn position(&self) -> Result<FollowRequest> {
        match self.db.get(ROWS, POSITION)?.filter(|_| {
            self.db
                .get(ROWS, FORMAT)
                .is_ok_and(|it| it == Some(format()))
        }) {
            Some(stored) => Ok(FollowRequest::decode(&*stored)?),
            None => Ok(FollowRequest::default()),
        }
    }

    /// Completes the request at `position` with the digests that its comparison needs.
    pub(crate) fn request(&self, mut position: FollowRequest) -> Result<FollowRequest> {
        position.accepts_gap = true;
        if let (None, Some(running)) = (&position.cursor, &mut position.comparison) {
            running.ranges = comparison::digests(&self.view(), running)?;
        }
        Ok(position)
    }

    /// Stores the reply to the request at `position` atomically, and returns the next position.
    pub(crate) fn apply(
        &self,
        position: FollowRequest,
        response: FollowResponse,
    ) -> Result<FollowRequest> {
        let (mut batch, mut changes) = (Batch::new(), response.changes);
        let mut pending = position.comparison;
        if response.restart {
            batch.delete_range(ROWS, Vec::new(), vec![u8::MAX]);
            batch.put(ROWS, FORMAT.to_vec(), format());
            pending = None;
        }
        if let Some(found) = response.differences
            && let Some(running) = pending.take()
        {
            changes.extend(comparison::removals(&self.view(), &running, &found.spans)?);
            changes.extend(found.rows);
            pending = advanced(running, found.next);
        }
        if response.gap {
            pending = Some(after_gap(pending, response.changed));
        }
        self.add_changes(changes, response.restart, &mut batch)?;
        let next = FollowRequest {
            position: Some(response.position),
            cursor: response.cursor,
            cluster_id: response.cluster_id,
            epoch: response.epoch,
            comparison: pending,
            ..FollowRequest::default()
        };
        batch.put(ROWS, POSITION.to_vec(), next.encode_to_vec());
        self.db.write(&batch, false)?;
        Ok(next)
    }

    /// Adds the rows and their derived rows to `batch`. With `is_empty`, the batch has removed all stored rows.
    fn add_changes(
        &self,
        changes: Vec<RowChange>,
        is_empty: bool,
        batch: &mut Batch,
    ) -> Result<()> {
        let stored = |key: &[u8]| {
            if is_empty {
                Ok(None)
            } else {
                self.db.get(ROWS, key)
            }
        };
        // A page of the copy may repeat a change.
        let newest = changes
            .into_iter()
            .filter_map(|change| Some((stored_key(&change.table, &change.key)?, change.value)));
        let (mut sums, mut located) = (BTreeMap::<Vec<u8>, Usage>::new(), Vec::new());
        for (key, value) in newest.collect::<BTreeMap<_, _>>() {
            let table = OBSERVED[usize::from(key[0])].0;
            let old = if totals::depend_on(table) {
                stored(&key)?
            } else {
                None
            };
            for (row, is_new) in [(old.as_deref(), false), (value.as_deref(), true)] {
                let Some(row) = row else { continue };
                let mut add = |total: Total<'_>, usage: Usage| {
                    *sums.entry(total.key()).or_default() += if is_new { usage } else { -usage }
                };
                match totals::derive(table, &key[1..], row, &mut add)? {
                    Some(id) if is_new => located.push((id, key.clone())),
                    // A comparison may find the new name of a file before it removes the old one.
                    Some(id) if stored(&file_key(id))?.as_ref() == Some(&key) => {
                        batch.delete(ROWS, file_key(id))
                    }
                    _ => {}
                }
            }
            match value {
                Some(value) => batch.put(ROWS, key, value.into()),
                None => batch.delete(ROWS, key),
            }
        }
        // After the removals, because a rename is one of each.
        for (id, key) in located {
            batch.put(ROWS, file_key(id), key);
        }
        for (key, change) in sums
            .into_iter()
            .filter(|(_, change)| *change != Usage::default())
        {
            match Usage::decode(&*stored(&key)?.unwrap_or_default())? + change {
                sum if sum == Usage::default() => batch.delete(ROWS, key),
                sum => batch.put(ROWS, key, sum.encode_to_vec()),
            }
        }
        Ok(())
    }

    /// Returns a view that later changes do not affect.
    pub(crate) fn view(&self) -> View<'_> {
        View(self.db.snapshot())
    }
}

/// Returns the comparison that follows a gap. One that has begun ends first, so that frequent gaps starve no table.
fn after_gap(running: Option<Comparison>, changed: Option<Bytes>) -> Comparison {
    let Some(running) = running else {
        return Comparison {
            changed,
            ..Comparison::default()
        };
    };
    let union = |(old, new): (Bytes, Bytes)| old.iter().zip(new).map(|(a, b)| a | b).collect();
    Comparison {
        repeat: running.cursor.is_some(),
        changed: running.changed.zip(changed).map(union),
        ..running
    }
}

/// Returns the comparison that continues at `next`, or `None` if the copy is exact.
fn advanced(running: Comparison, next: Option<CopyCursor>) -> Option<Comparison> {
    match next.filter(|next| (next.table as usize) < OBSERVED.len()) {
        None => running.repeat.then(|| Comparison {
            changed: running.changed,
            ..Comparison::default()
        }),
        cursor => Some(Comparison { cursor, ..running }),
    }
}

fn file_key(object_id: u64) -> Vec<u8> {
    [&[FILES_BY_ID][..], &object_id.to_be_bytes()].concat()
}

/// Keys without their first byte, and decoded rows.
type Rows<M> = Vec<(Vec<u8>, M)>;

/// The copy at one moment.
pub(crate) struct View<'a>(Snapshot<'a>);

impl RowSource for View<'_> {
    type Error = CopyError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(ROWS, &key_in(table, key))?)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<ozone_kv::Row>> {
        let after = after.map(|after| key_in(table, after));
        let rows = self.0.scan_raw(
            TableSpec::lookup(ROWS),
            &key_in(table, prefix),
            after.as_deref(),
            limit,
        )?;
        Ok(with_original_keys(rows))
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<ozone_kv::Row>> {
        let (prefix, at) = (key_in(table, prefix), key_in(table, at));
        let rows = self
            .0
            .scan_back_raw(TableSpec::lookup(ROWS), &prefix, &at, limit)?;
        Ok(with_original_keys(rows))
    }
}

/// Reverses [`key_in`].
fn with_original_keys(mut rows: Vec<ozone_kv::Row>) -> Vec<ozone_kv::Row> {
    for (key, _) in &mut rows {
        key.remove(0);
    }
    rows
}

impl View<'_> {
    fn decoded<M: Message + Default>(&self, key: &[u8]) -> Result<Option<M>> {
        Ok(self
            .0
            .get(ROWS, key)?
            .map(|row| M::decode(&*row))
            .transpose()?)
    }

    fn page<M: Message + Default>(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Rows<M>> {
        let rows = self.0.scan(ROWS, prefix, from, limit)?.into_iter();
        rows.map(|(key, row)| Ok((key[1..].to_vec(), M::decode(&*row)?)))
            .collect()
    }

    /// Visits the derived rows under `prefix`, until `visit` returns false. Returns whether it has seen all.
    fn visit_stored<M: Message + Default>(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], M) -> Result<bool>,
    ) -> Result<bool> {
        let mut from = Vec::new();
        loop {
            let page = self.page(prefix, &from, PAGE)?;
            let is_last = page.len() < PAGE;
            from = page
                .last()
                .map(|(key, _)| key_after(&[&prefix[..1], key].concat()))
                .unwrap_or_default();
            for (key, row) in page {
                if !visit(&key, row)? {
                    return Ok(false);
                }
            }
            if is_last {
                return Ok(true);
            }
        }
    }
}
