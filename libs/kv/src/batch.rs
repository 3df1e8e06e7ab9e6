//! Atomic write batches.

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Sets a row.
    Put {
        table: &'static str,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    /// Removes a row if it exists.
    Delete { table: &'static str, key: Vec<u8> },
    /// Removes the rows in `[low, high)`.
    DeleteRange {
        table: &'static str,
        low: Vec<u8>,
        high: Vec<u8>,
    },
}

/// A receiver of changes: a batch or an overlay.
pub trait WriteTarget {
    /// Records a change. Later changes override earlier ones.
    fn change(&mut self, op: Op);

    /// Sets a row.
    fn put(&mut self, table: &'static str, key: Vec<u8>, value: Vec<u8>) {
        self.change(Op::Put { table, key, value });
    }

    /// Removes a row if it exists.
    fn delete(&mut self, table: &'static str, key: Vec<u8>) {
        self.change(Op::Delete { table, key });
    }

    /// Removes the rows in `[low, high)`. The write is cheap for any number of rows, but many overlapping range
    /// tombstones slow down reads.
    fn delete_range(&mut self, table: &'static str, low: Vec<u8>, high: Vec<u8>) {
        self.change(Op::DeleteRange { table, low, high });
    }
}

/// An ordered list of changes that is written atomically.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    ops: Vec<Op>,
}

impl Batch {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Appends the changes of `other`.
    pub fn append(&mut self, other: Batch) {
        self.ops.extend(other.ops);
    }
}

impl IntoIterator for Batch {
    type Item = Op;
    type IntoIter = std::vec::IntoIter<Op>;

    fn into_iter(self) -> Self::IntoIter {
        self.ops.into_iter()
    }
}

impl WriteTarget for Batch {
    fn change(&mut self, op: Op) {
        self.ops.push(op);
    }
}
