//! Values that are computed from rows, and kept until one of those rows changes.
//!
//! Suppose that each write to a bucket needs the usage of 99 others. The first computes a value for each, and [`Derived`]
//! notes the rows that it has read. The overlay that owns it reports every change, so a kept value always equals a new one.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::batch::Op;
use crate::options::TableSpec;
use crate::source::RowSource;
use crate::view::Row;

/// All values are dropped when they depend on this many rows.
const MAX_ROWS: usize = 1 << 14;

/// The derived values of an [`Overlay`](crate::Overlay).
#[derive(Debug, Default)]
pub struct Derived(Mutex<State>);

/// The names of the values that have read each key.
type Readers = HashMap<Vec<u8>, Vec<String>>;

#[derive(Debug, Default)]
struct State {
    values: HashMap<String, Arc<dyn Any + Send + Sync>>,
    tables: Vec<(&'static str, Readers)>,
}

impl Derived {
    /// Returns the value `name`, or computes it. `rows` must show the rows of the overlay, and `compute` may depend only
    /// on them and on `name`. A value that needs a scan is not kept.
    pub fn get<S: RowSource + ?Sized, T: Any + Send + Sync>(
        &self,
        rows: &S,
        name: &str,
        compute: impl FnOnce(&Recording<'_, S>) -> Result<T, S::Error>,
    ) -> Result<Arc<T>, S::Error> {
        let kept = self.0.lock().values.get(name).cloned();
        if let Some(value) = kept.and_then(|it| it.downcast().ok()) {
            return Ok(value);
        }
        let recording = Recording {
            rows,
            read: RefCell::default(),
            has_scanned: Cell::new(false),
        };
        let value = Arc::new(compute(&recording)?);
        if !recording.has_scanned.get() {
            self.0
                .lock()
                .keep(name, value.clone(), recording.read.take());
        }
        Ok(value)
    }

    /// Drops the values that `op` may change.
    pub(crate) fn follow(&mut self, op: &Op) {
        let state = self.0.get_mut();
        let (Op::Put { table, .. } | Op::Delete { table, .. } | Op::DeleteRange { table, .. }) = op;
        let Some((_, readers)) = state.tables.iter_mut().find(|(name, _)| name == table) else {
            return;
        };
        match op {
            Op::Put { key, .. } | Op::Delete { key, .. } => {
                for name in readers.remove(key).into_iter().flatten() {
                    state.values.remove(&name);
                }
            }
            Op::DeleteRange { .. } => *state = State::default(),
        }
    }
}

impl State {
    fn keep(
        &mut self,
        name: &str,
        value: Arc<dyn Any + Send + Sync>,
        read: Vec<(&'static str, Vec<u8>)>,
    ) {
        let rows: usize = self.tables.iter().map(|(_, readers)| readers.len()).sum();
        if rows.max(self.values.len()) >= MAX_ROWS {
            *self = Self::default();
        }
        for (table, key) in read {
            let at = self.tables.iter().position(|(it, _)| *it == table);
            let at = at.unwrap_or_else(|| {
                self.tables.push((table, Readers::new()));
                self.tables.len() - 1
            });
            let names = self.tables[at].1.entry(key).or_default();
            if !names.iter().any(|it| it == name) {
                names.push(name.to_owned());
            }
        }
        self.values.insert(name.to_owned(), value);
    }
}

/// Rows that note their reads.
pub struct Recording<'a, S: ?Sized> {
    rows: &'a S,
    read: RefCell<Vec<(&'static str, Vec<u8>)>>,
    has_scanned: Cell<bool>,
}

impl<S: RowSource + ?Sized> RowSource for Recording<'_, S> {
    type Error = S::Error;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>, S::Error> {
        self.read.borrow_mut().push((table.name, key.to_vec()));
        self.rows.get_raw(table, key)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, S::Error> {
        self.has_scanned.set(true);
        self.rows.scan_raw(table, prefix, after, limit)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, S::Error> {
        self.has_scanned.set(true);
        self.rows.scan_back_raw(table, prefix, at, limit)
    }
}
