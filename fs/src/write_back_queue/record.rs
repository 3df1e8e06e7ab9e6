//! The records of queued changes, from which the next server sends them.

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::inline_extents;
use prost::Message;

use crate::cache::inode::table::InodeTable;
use crate::host::caller::Caller;
use crate::ledger::change::{Change, Step};
use crate::ledger::{Kind, Ledger};
use crate::wire::BatchPart;
use crate::wire::batch_part::Change as PartChange;
use crate::write_back_queue::part::{EntryName, Part};
use crate::write_back_queue::{QueueGuard, WriteBackQueue};

/// The record of a [`Part`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PartRecord {
    #[prost(message, optional, tag = "1")]
    change: Option<BatchPart>,
    #[prost(uint32, optional, tag = "2")]
    uid: Option<u32>,
    #[prost(uint32, tag = "3")]
    gid: u32,
    #[prost(uint64, tag = "4")]
    pub(crate) inode: u64,
    #[prost(uint64, optional, tag = "5")]
    replaced: Option<u64>,
    /// Directories and names.
    #[prost(message, repeated, tag = "6")]
    entries: Vec<Item>,
    /// Offsets and bytes of an upload.
    #[prost(message, repeated, tag = "7")]
    pieces: Vec<Item>,
    #[prost(bool, tag = "8")]
    pub(crate) is_cancelled: bool,
    /// The request that the part decides, or 0. Its own record is updated next, under the lock of the queue, so only that of
    /// the last part's request can be behind.
    #[prost(uint64, tag = "9")]
    pub(crate) request: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Item {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bytes = "bytes", tag = "2")]
    bytes: Bytes,
}

impl Part {
    /// The caller holds the lock of the queue.
    pub(super) fn write_record(&mut self, ledger: &Ledger) {
        let step = self.change.change.as_ref().and_then(Step::of_part);
        let request = step.and_then(Change::decided_by);
        if let Some(request) = &request {
            request.record_unanswered();
        }
        let record = || self.to_record(request.as_ref().map_or(0, |it| it.id()));
        match &self.record {
            Some(written) => ledger.put(Kind::Part, written.id(), record),
            None => self.record = ledger.add(Kind::Part, record),
        }
        if let Some(request) = request {
            request.record_applied(self.inode.id);
        }
    }

    fn to_record(&self, request: u64) -> PartRecord {
        let item = |number, bytes: &Bytes| Item {
            number,
            bytes: bytes.clone(),
        };
        let pieces = self.upload.iter().flat_map(|upload| upload.pieces());
        PartRecord {
            change: Some(self.change.clone()),
            uid: self.caller.map(|it| it.uid),
            gid: self.caller.map_or(0, |it| it.gid),
            inode: self.inode.id,
            replaced: self.replaced.as_ref().map(|it| it.id),
            entries: self
                .entries
                .iter()
                .map(|it| item(it.dir.id, &it.name))
                .collect(),
            pieces: pieces.map(|(offset, bytes)| item(*offset, bytes)).collect(),
            is_cancelled: self.cancelled,
            request,
        }
    }
}

impl WriteBackQueue {
    /// Returns when the parts that other threads are adding have their records. A buffer counts as queued just before that.
    pub(crate) fn await_records(&self) {
        drop(self.state.lock());
    }

    /// Queues the changes of the last server again. Those with an id below `first_valid` have ended with their session.
    pub(crate) fn restore(&self, inodes: &InodeTable, first_valid: u64) {
        let mut has_loss = false;
        for (id, record) in self.ledger.all::<PartRecord>(Kind::Part) {
            let Some(mut part) = self.part_of(record, inodes) else {
                // Its inode can leave the table only after the rollback of the part.
                tracing::error!(id, "a buffered change of the last server is lost");
                self.ledger.remove(Kind::Part, id);
                has_loss = true;
                continue;
            };
            part.cancelled |= id < first_valid;
            part.record = Some(self.ledger.adopt(Kind::Part, id));
            if part.cancelled && part.saves_data() {
                has_loss = true;
                part.inode.record_failure(Errno::EIO.into());
            }
            let state = &mut *self.state.lock();
            if part.cancelled {
                state.last_cancelled = state.added + 1;
            }
            let mut queue = QueueGuard {
                state,
                ledger: &self.ledger,
                session: self.leases.session(),
                is_content: false,
                now: self.clock.monotonic(),
            };
            queue.append(part);
        }
        if has_loss {
            self.cancel_dependent_parts();
        }
    }

    /// Counts the part as a queued change of its inodes and names. An upload becomes inline data, as after its failure.
    fn part_of(&self, record: PartRecord, inodes: &InodeTable) -> Option<Part> {
        let BatchPart {
            time_ns,
            change,
            precondition,
            finishes,
        } = record.change?;
        let mut change = change?;
        if let PartChange::Commit(commit) = &mut change
            && !record.pieces.is_empty()
        {
            let pieces = record.pieces.into_iter().map(|it| (it.number, it.bytes));
            commit.extents = inline_extents(pieces.collect());
        }
        let caller = record.uid.map(|uid| Caller {
            uid,
            gid: record.gid,
            pid: None,
            is_guarded: false,
        });
        let mut part = Part::new(
            caller,
            inodes.peek(record.inode)?,
            change,
            time_ns,
            &self.leases,
        );
        (part.change.precondition, part.cancelled) = (precondition, record.is_cancelled);
        part.change.finishes = finishes;
        if let Some(replaced) = record.replaced {
            part.replaced = Some(inodes.peek(replaced)?);
        }
        for Item { number, bytes } in record.entries {
            let dir = inodes.peek(number)?;
            part.entries.push(EntryName { dir, name: bytes });
        }
        for EntryName { dir, name } in &part.entries {
            dir.names().lock().mark_queued(name);
        }
        for other in part.entries.iter().map(|it| &it.dir).chain(&part.replaced) {
            other.apply_queued_change(|_| ());
        }
        if part.is_truncation() {
            part.inode.apply_queued_truncation(|_| ());
        } else {
            part.inode.apply_queued_change(|_| ());
        }
        Some(part)
    }
}
