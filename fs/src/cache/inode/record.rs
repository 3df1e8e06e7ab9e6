//! The records of an inode in the [ledger](crate::ledger).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use prost::Message;

use crate::cache::alias::Entry;
use crate::cache::inode::draft::Draft;
use crate::cache::inode::failures::{Failures, FailuresRecord};
use crate::cache::inode::{Inode, InodeState};
use crate::cache::write_buffer::WriteBuffer;
use crate::ledger::{Kind, Record};
use crate::wire;

/// Lets the next server find an inode that the kernel knows. The fields of the row serve only if the OM no longer has it.
#[derive(Clone, PartialEq, Message)]
pub(super) struct NodeRecord {
    #[prost(message, optional, tag = "1")]
    dir: Option<wire::DirRef>,
    #[prost(bytes = "bytes", tag = "2")]
    name: Bytes,
    /// May be too high after a crash, which only keeps the inode cached.
    #[prost(uint64, tag = "3")]
    lookups: u64,
    #[prost(bool, tag = "4")]
    is_unlinked: bool,
    #[prost(bool, tag = "5")]
    is_in_layer: bool,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(uint32, tag = "7")]
    mode: u32,
    #[prost(uint32, tag = "8")]
    uid: u32,
    #[prost(uint32, tag = "9")]
    gid: u32,
    #[prost(uint32, tag = "10")]
    nlink: u32,
    #[prost(uint32, tag = "20")]
    identity: u32,
}

impl NodeRecord {
    pub(super) fn to_wire(&self, object_id: u64) -> (wire::InodeRef, wire::InodeRow) {
        let location = wire::InodeRef {
            dir: self.dir,
            name: self.name.clone(),
            object_id,
        };
        let row = wire::InodeRow {
            object_id,
            kind: self.kind,
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            nlink: self.nlink,
            ..Default::default()
        };
        (location, row)
    }
}

/// The record of a [`Draft`], without its digest.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DraftRecord {
    /// False if only `was_given_up` remains.
    #[prost(bool, tag = "1")]
    pub(crate) exists: bool,
    #[prost(uint64, tag = "2")]
    pub(crate) failures: u64,
    #[prost(bool, tag = "3")]
    pub(crate) is_new: bool,
    #[prost(bool, tag = "4")]
    pub(crate) is_evicted: bool,
    #[prost(bool, tag = "5")]
    pub(crate) was_given_up: bool,
}

impl Inode {
    /// Records the location and the kernel's references.
    pub(super) fn record_node(&self, state: &InodeState) {
        if state.is_detached {
            return;
        }
        self.context.ledger.put(Kind::Node, self.id, || NodeRecord {
            dir: Some(state.dir),
            name: state.name.clone(),
            lookups: state.lookups,
            is_unlinked: state.unlinked,
            is_in_layer: self.kernel_view.lock().in_layer,
            kind: state.row.kind,
            mode: state.row.mode,
            uid: state.row.uid,
            gid: state.row.gid,
            nlink: state.row.nlink,
            identity: state.identity,
        });
    }

    pub(super) fn restore_node(&self, record: &NodeRecord) {
        let entry = Entry::new(self.parent().parent_id, &record.name, &self.attr(), None);
        let mut state = self.state.lock();
        (state.lookups, state.unlinked) = (record.lookups, record.is_unlinked);
        state.identity = record.identity;
        let mut view = self.kernel_view.lock();
        view.in_layer = record.is_in_layer;
        // The lookup of another link would look like a move.
        if record.nlink == 1 && record.lookups > 0 {
            view.record_entry(entry);
        }
    }

    /// Records that an overlay uses the inode.
    pub(crate) fn mark_in_layer(&self) {
        let state = self.state.lock();
        let was_in_layer = std::mem::replace(&mut self.kernel_view.lock().in_layer, true);
        if !was_in_layer {
            self.record_node(&state);
        }
    }

    pub(super) fn change_failures<T>(&self, change: impl FnOnce(&mut Failures) -> T) -> T {
        let mut failures = self.failures.get_or_init(Box::default).lock();
        let result = change(&mut failures);
        let record = || failures.to_record(self.eviction_count());
        self.context.ledger.put(Kind::Failures, self.id, record);
        result
    }

    pub(super) fn restore_failures(&self, record: &FailuresRecord) {
        self.evictions.store(record.evictions, Ordering::Release);
        *self.failures.get_or_init(Box::default).lock() = Failures::from_record(record);
    }

    /// Records `draft`. The caller holds the lock of the file's draft.
    pub(crate) fn record_draft(&self, draft: Option<&Draft>) {
        let was_given_up = self.data().was_given_up.load(Ordering::Acquire);
        if draft.is_none() && !was_given_up {
            return self.context.ledger.remove(Kind::Draft, self.id);
        }
        self.context
            .ledger
            .put(Kind::Draft, self.id, || DraftRecord {
                exists: draft.is_some(),
                failures: draft.map_or(0, |it| it.failures),
                is_new: draft.is_some_and(|it| it.is_new),
                is_evicted: draft.is_some_and(|it| it.is_evicted),
                was_given_up,
            });
    }

    /// Precedes a write to the file's `buffer`. The result must outlive the reply to that write.
    pub(crate) fn mark_unsent(&self, buffer: &mut WriteBuffer) -> Option<Arc<Record>> {
        buffer.mark(|| self.context.ledger.add(Kind::Unsent, || self.id))
    }

    /// Precedes the first part of a split append.
    pub(crate) fn record_append(&self) -> Option<Record> {
        self.context.appending.lock().insert(self.id);
        self.context.ledger.add(Kind::Append, || self.id)
    }

    /// Follows the removal from the table.
    pub(super) fn remove_records(&self) {
        self.state.lock().is_detached = true;
        let ledger = &self.context.ledger;
        ledger.remove(Kind::Node, self.id);
        if self.may_be_mapped() {
            self.context.bases.forget(self.id);
        }
        if self.failures.get().is_some() {
            ledger.remove(Kind::Failures, self.id);
        }
        if self.data_if_any().is_some() && self.is_in_object_store() {
            ledger.remove(Kind::Draft, self.id);
        }
    }
}
