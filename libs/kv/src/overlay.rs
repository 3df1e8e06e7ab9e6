//! Read-your-writes for uncommitted changes.
//!
//! Operations that are applied together must see each other's effects, but reach the database as one batch. An
//! [`Overlay`] buffers their changes on top of a view, and merges them into reads and scans.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::batch::{Batch, Op, WriteTarget};
use crate::derived::Derived;
use crate::error::KvError;
use crate::range::{KeyRange, key_after};
use crate::view::{ReadView, Row};

/// Buffered changes on top of a view. Overlays nest: an upper overlay can be discarded, or applied to the lower one as
/// a batch.
#[derive(Debug)]
pub struct Overlay<V> {
    base: V,
    /// A list, because few tables change, and most names differ in length.
    tables: Vec<(&'static str, TableChanges)>,
    derived: Derived,
}

/// Changes of one table.
#[derive(Debug, Default)]
struct TableChanges {
    /// New values; `None` is a tombstone.
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Deleted ranges of the base, as a map from start to end. They neither overlap nor touch.
    deleted: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl<V: ReadView> Overlay<V> {
    pub fn new(base: V) -> Self {
        Self {
            base,
            tables: Vec::new(),
            derived: Derived::default(),
        }
    }

    pub fn base(&self) -> &V {
        &self.base
    }

    pub fn derived(&self) -> &Derived {
        &self.derived
    }

    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Returns the keys that were put or deleted one by one, in order, with their new values.
    pub fn changed_rows(&self, table: &str) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let rows = self.table(table).into_iter().flat_map(|it| &it.rows);
        rows.map(|(key, value)| (key.as_slice(), value.as_deref()))
    }

    /// Adds all changes of `batch`.
    pub fn apply(&mut self, batch: Batch) {
        batch.into_iter().for_each(|op| self.change(op));
    }

    /// Converts the changes to a batch. For each table, range deletions come first, then each changed row once.
    pub fn into_batch(mut self) -> Batch {
        self.take_batch()
    }

    /// Has `write` store the [batch](Self::into_batch) in the base. The rest shows the same rows, and keeps its derived values.
    pub fn write_down<E>(
        mut self,
        write: impl FnOnce(&mut V, Batch) -> Result<(), E>,
    ) -> Result<Self, E> {
        let batch = self.take_batch();
        write(&mut self.base, batch).map(|()| self)
    }

    fn take_batch(&mut self) -> Batch {
        let mut batch = Batch::new();
        self.tables.sort_unstable_by_key(|(name, _)| *name);
        for (table, pending) in self.tables.drain(..) {
            debug_assert!(
                pending.deleted.iter().is_sorted_by(|a, b| a.1 < b.0),
                "deleted ranges must not overlap or touch"
            );
            for (low, high) in pending.deleted {
                batch.delete_range(table, low, high);
            }
            for (key, value) in pending.rows {
                match value {
                    Some(value) => batch.put(table, key, value),
                    None => batch.delete(table, key),
                }
            }
        }
        batch
    }

    fn table(&self, table: &str) -> Option<&TableChanges> {
        let found = self.tables.iter().find(|(name, _)| *name == table);
        found.map(|(_, changes)| changes)
    }

    fn table_mut(&mut self, table: &'static str) -> &mut TableChanges {
        let at = self.tables.iter().position(|(name, _)| *name == table);
        let at = at.unwrap_or_else(|| {
            self.tables.push((table, TableChanges::default()));
            self.tables.len() - 1
        });
        &mut self.tables[at].1
    }
}

impl<V: ReadView> WriteTarget for Overlay<V> {
    fn change(&mut self, op: Op) {
        self.derived.follow(&op);
        match op {
            Op::Put { table, key, value } => {
                self.table_mut(table).rows.insert(key, Some(value));
            }
            Op::Delete { table, key } => {
                self.table_mut(table).rows.insert(key, None);
            }
            Op::DeleteRange { table, low, high } => self.table_mut(table).remove(low, high),
        }
    }
}

impl<V: ReadView> ReadView for Overlay<V> {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let Some(pending) = self.table(table) else {
            return self.base.get(table, key);
        };
        match pending.rows.get(key) {
            Some(value) => Ok(value.clone()),
            None if pending.deleted_range_at(key).is_some() => Ok(None),
            None => self.base.get(table, key),
        }
    }

    fn scan_range(
        &self,
        table: &'static str,
        range: &KeyRange,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<Row>, KvError> {
        let Some(pending) = self.table(table) else {
            return self.base.scan_range(table, range, reverse, limit);
        };
        let mut rows = Vec::new();
        let mut rest = range.clone();
        let mut least = 1;
        while rows.len() < limit && !rest.is_empty() {
            // Read a page of the base, then merge in the changes for the key range that the page covers.
            let wanted = limit - rows.len();
            let seen = pending.skip_deleted(&rest, reverse);
            // Pages grow while deletions hide their rows, because a seek costs as much as many rows.
            let size = wanted.max(least);
            least = (4 * least).min(MAX_HIDDEN_PAGE);
            let page = self.base.scan_range(table, &seen, reverse, size)?;
            let (covered, after) = match page.last() {
                Some((last, _)) if page.len() == size => split_after(&rest, last, reverse),
                _ => (rest, None),
            };
            pending.merge(page, &covered, (reverse, wanted), &mut rows);
            let Some(after) = after else { break };
            rest = after;
        }
        debug_assert!(
            rows.is_sorted_by(|a, b| if reverse { a.0 > b.0 } else { a.0 < b.0 }),
            "a scan must return each key once, in order"
        );
        rows.truncate(limit);
        Ok(rows)
    }
}

/// Most rows that a scan reads at a time, unless it wants more.
const MAX_HIDDEN_PAGE: usize = 64;

/// Splits `range` into the part covered by a page that ends at `last`, and the remainder.
fn split_after(range: &KeyRange, last: &[u8], reverse: bool) -> (KeyRange, Option<KeyRange>) {
    let after = key_after(last);
    let covered = range.clone();
    let left = range.clone();
    match reverse {
        false => (covered.before(&after), Some(left.from(&after))),
        true => (covered.from(last), Some(left.before(last))),
    }
}

impl TableChanges {
    /// Drops the changes in `[low, high)` and hides the base's rows in that range.
    fn remove(&mut self, mut low: Vec<u8>, mut high: Vec<u8>) {
        if low >= high {
            return;
        }
        let inside = self.rows.range(low.clone()..high.clone());
        let inside: Vec<_> = inside.map(|(key, _)| key.clone()).collect();
        for key in inside {
            self.rows.remove(&key);
        }
        // Join ranges that touch or overlap this one.
        while let Some((first, end)) = self.deleted.range(..=high.clone()).next_back() {
            if *end < low {
                break;
            }
            let (first, end) = (first.clone(), end.clone());
            self.deleted.remove(&first);
            low = low.min(first);
            high = high.max(end);
        }
        self.deleted.insert(low, high);
    }

    /// Returns the deleted range that contains `key`.
    fn deleted_range_at(&self, key: &[u8]) -> Option<(&[u8], &[u8])> {
        let upto = (Bound::Unbounded, Bound::Included(key));
        let (low, high) = self.deleted.range::<[u8], _>(upto).next_back()?;
        (key < high.as_slice()).then_some((low.as_slice(), high.as_slice()))
    }

    /// Shrinks `range` to skip a deleted range at the point where the scan starts.
    fn skip_deleted(&self, range: &KeyRange, reverse: bool) -> KeyRange {
        if !reverse {
            return match self.deleted_range_at(&range.low) {
                Some((_, high)) => range.clone().from(high),
                None => range.clone(),
            };
        }
        let upto = match &range.high {
            Some(high) => Bound::Excluded(high.as_slice()),
            None => Bound::Unbounded,
        };
        let last = self
            .deleted
            .range::<[u8], _>((Bound::Unbounded, upto))
            .next_back();
        match (last, &range.high) {
            (Some((low, end)), Some(high)) if end >= high => range.clone().before(low),
            _ => range.clone(),
        }
    }

    /// Appends the unchanged rows of `page` and the new rows of `covered`, in order. Copies at most `wanted` new rows,
    /// so that a short scan does not pay for all changes to the table.
    fn merge(
        &self,
        page: Vec<Row>,
        covered: &KeyRange,
        (reverse, wanted): (bool, usize),
        out: &mut Vec<Row>,
    ) {
        let unchanged =
            |row: &Row| !self.rows.contains_key(&row.0) && self.deleted_range_at(&row.0).is_none();
        let start = out.len();
        out.extend(page.into_iter().filter(unchanged));
        if !covered.is_empty() {
            let low = Bound::Included(covered.low.as_slice());
            let high = covered
                .high
                .as_deref()
                .map_or(Bound::Unbounded, Bound::Excluded);
            let changed = self.rows.range::<[u8], _>((low, high));
            let new = changed.filter_map(|(key, value)| {
                value.as_ref().map(|value| (key.clone(), value.clone()))
            });
            match reverse {
                true => out.extend(new.rev().take(wanted)),
                false => out.extend(new.take(wanted)),
            }
        }
        out[start..].sort_unstable_by(|a, b| a.0.cmp(&b.0));
        if reverse {
            out[start..].reverse();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::{RowSource, TableSpec};

    const T: &str = "t";

    /// An in-memory reference model.
    #[derive(Clone, Default)]
    struct Model(BTreeMap<Vec<u8>, Vec<u8>>);

    impl ReadView for Model {
        fn get(&self, _: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            Ok(self.0.get(key).cloned())
        }

        fn scan_range(
            &self,
            _: &'static str,
            range: &KeyRange,
            reverse: bool,
            limit: usize,
        ) -> Result<Vec<Row>, KvError> {
            let inside = self.0.iter().filter(|(key, _)| range.contains(key));
            let mut rows: Vec<Row> = inside.map(|(k, v)| (k.clone(), v.clone())).collect();
            if reverse {
                rows.reverse();
            }
            rows.truncate(limit);
            Ok(rows)
        }
    }

    impl WriteTarget for Model {
        fn change(&mut self, op: Op) {
            match op {
                Op::Put { key, value, .. } => drop(self.0.insert(key, value)),
                Op::Delete { key, .. } => drop(self.0.remove(&key)),
                Op::DeleteRange { low, high, .. } => {
                    self.0.retain(|key, _| *key < low || *key >= high);
                }
            }
        }
    }

    /// A change, and two keys around which the test then reads.
    type Step = (Op, [Vec<u8>; 2]);

    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(b'a'..=b'e', 1..=2)
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            6 => (key(), vec(any::<u8>(), 0..=8)).prop_map(|(key, value)| Op::Put { table: T, key, value }),
            3 => key().prop_map(|key| Op::Delete { table: T, key }),
            1 => (key(), key()).prop_map(|(a, b)| Op::DeleteRange {
                table: T,
                low: a.clone().min(b.clone()),
                high: a.max(b),
            }),
        ]
    }

    fn step() -> impl Strategy<Value = Step> {
        (op(), [key(), key()])
    }

    fn apply_and_compare(
        overlay: &mut (impl ReadView + WriteTarget),
        model: &mut Model,
        (op, [a, b]): Step,
    ) {
        model.change(op.clone());
        overlay.change(op);
        let ranges = [
            KeyRange::all(),
            KeyRange::prefix(&a[..1]),
            KeyRange::prefix(&a[..1]).from(&b),
            KeyRange::between(a.clone().min(b.clone()), a.clone().max(b.clone())),
        ];
        for range in ranges {
            for limit in [1, 2, 3, 100] {
                for reverse in [false, true] {
                    let got = overlay.scan_range(T, &range, reverse, limit).unwrap();
                    let want = model.scan_range(T, &range, reverse, limit).unwrap();
                    assert_eq!(got, want, "{range:?} {reverse} {limit}");
                }
            }
        }
        assert_eq!(overlay.get(T, &a).unwrap(), model.get(T, &a).unwrap());
        let got = overlay.last_at_or_below(T, &a[..1], &a).unwrap();
        assert_eq!(got, model.last_at_or_below(T, &a[..1], &a).unwrap());
    }

    proptest! {
        #[test]
        fn an_overlay_reads_as_if_its_changes_were_written(
            stored in vec(op(), 0..30),
            steps in vec(step(), 0..50),
            nested_step in step(),
        ) {
            let mut base = Model::default();
            stored.into_iter().for_each(|op| base.change(op));
            let mut model = base.clone();
            let mut overlay = Overlay::new(&base);
            for step in steps {
                apply_and_compare(&mut overlay, &mut model, step);
            }
            let mut nested = Overlay::new(&overlay);
            apply_and_compare(&mut nested, &mut model, nested_step);
            let inner = nested.into_batch();
            overlay.apply(inner);
            let mut written = base.clone();
            overlay
                .into_batch()
                .into_iter()
                .for_each(|op| written.change(op));
            assert_eq!(written.0, model.0);
        }
    }

    /// Returns the rows of `keys` as a derived value, and counts its computations.
    fn derived(
        overlay: &Overlay<Model>,
        keys: &[Vec<u8>; 2],
        computed: &mut usize,
    ) -> Vec<Option<Vec<u8>>> {
        let value = overlay
            .derived()
            .get(overlay, &format!("{keys:?}"), |rows| {
                *computed += 1;
                let read = |key: &Vec<u8>| rows.get_raw(TableSpec::lookup(T), key);
                keys.iter().map(read).collect::<Result<Vec<_>, _>>()
            });
        value.unwrap().to_vec()
    }

    proptest! {
        #[test]
        fn a_derived_value_follows_its_rows_and_is_computed_only_after_a_change(
            steps in vec((op(), any::<bool>()), 0..50),
            watched in vec([key(), key()], 1..8),
        ) {
            let mut overlay = Overlay::new(Model::default());
            for (op, writes_down) in steps {
                overlay.change(op);
                for keys in &watched {
                    let rows = Vec::from_iter(keys.iter().map(|key| overlay.get(T, key).unwrap()));
                    assert_eq!(derived(&overlay, keys, &mut 0), rows);
                }
                overlay.put("other", watched[0][0].clone(), Vec::new());
                overlay.tables.retain(|(name, _)| *name == T);
                if writes_down {
                    let write = |base: &mut Model, batch: Batch| {
                        batch.into_iter().for_each(|op| base.change(op));
                        Ok::<(), ()>(())
                    };
                    overlay = overlay.write_down(write).unwrap();
                }
                let mut computed = 0;
                derived(&overlay, &watched[0], &mut computed);
                assert_eq!(computed, 0);
            }
        }
    }

    #[test]
    fn a_discarded_overlay_changes_nothing() {
        let base = Model::default();
        let mut overlay = Overlay::new(&base);
        let mut attempt = Overlay::new(&overlay);
        attempt.put(T, b"k".to_vec(), b"v".to_vec());
        drop(attempt);
        assert!(overlay.is_empty() && overlay.get(T, b"k").unwrap().is_none());
        overlay.put(T, b"k".to_vec(), b"v".to_vec());
        assert_eq!(overlay.into_batch().ops().len(), 1);
    }
}
