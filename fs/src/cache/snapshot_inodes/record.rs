//! The records of the snapshot tree. Slots are numbered by first use, so without them an old node would show another snapshot.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use prost::Message;

use super::slots::Slot;
use super::{Node, SLOT_SHIFT, SlotKey, SnapshotInodes, View};
use crate::ledger::Kind;
use crate::wire::{self, DirRef};

#[derive(Clone, PartialEq, Message)]
struct SlotRecord {
    #[prost(uint64, tag = "1")]
    snapshot: u64,
    #[prost(uint64, optional, tag = "2")]
    depth: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    predecessor_of: Option<u64>,
    #[prost(uint32, tag = "4")]
    generation: u32,
    #[prost(bytes = "vec", tag = "5")]
    entry: Vec<u8>,
    #[prost(uint64, tag = "6")]
    bucket: u64,
}

#[derive(Clone, PartialEq, Message)]
struct NodeRecord {
    #[prost(uint64, tag = "1")]
    parent: u64,
    /// The encoded inode.
    #[prost(bytes = "vec", tag = "2")]
    found: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    children: Option<DirRef>,
    #[prost(uint64, tag = "4")]
    lookups: u64,
}

impl SnapshotInodes {
    pub(super) fn record_slot(&self, key: SlotKey, slot: &Slot) {
        let (depth, predecessor_of) = match key.view {
            View::Bucket => (None, None),
            View::Depth(depth) => (Some(depth as u64), None),
            View::PredecessorOf(id) => (None, Some(id)),
        };
        self.ledger
            .put(Kind::SnapshotSlot, slot.number, || SlotRecord {
                snapshot: key.snapshot,
                bucket: key.bucket,
                depth,
                predecessor_of,
                generation: slot.generation,
                entry: slot.entry.lock().clone(),
            });
    }

    /// The caller locks the node's entry in the table.
    pub(super) fn record_node(&self, node: &Node) {
        self.ledger
            .put(Kind::SnapshotNode, node.ino, || NodeRecord {
                parent: node.parent,
                found: node.encoded.to_vec(),
                children: Some(node.children),
                lookups: node.lookups.load(Ordering::Relaxed),
            });
    }

    /// Precedes the reply that passes the handle to the kernel.
    pub(crate) fn record_handle(&self, number: u64) {
        if let Ok(handle) = self.handle(number) {
            self.ledger
                .put(Kind::SnapshotHandle, number, || handle.node.ino);
        }
    }

    /// Precedes the release.
    pub(crate) fn remove_handle_record(&self, number: u64) {
        self.ledger.remove(Kind::SnapshotHandle, number);
    }

    /// Adds the slots, inodes and handles of the last server.
    pub(crate) fn restore(&self) {
        let mut slots = HashMap::new();
        for (number, it) in self.ledger.all::<SlotRecord>(Kind::SnapshotSlot) {
            let view = match (it.depth, it.predecessor_of) {
                (Some(depth), _) => View::Depth(depth as usize),
                (None, Some(id)) => View::PredecessorOf(id),
                (None, None) => View::Bucket,
            };
            let key = SlotKey {
                snapshot: it.snapshot,
                bucket: it.bucket,
                view,
            };
            let slot = self.slots.lock().restore(key, it.generation);
            assert_eq!(
                slot.number, number,
                "the ledger lacks the slot of a snapshot"
            );
            *slot.entry.lock() = it.entry;
            slots.insert(number, slot);
        }
        for (ino, it) in self.ledger.all::<NodeRecord>(Kind::SnapshotNode) {
            let slot = slots.get(&(ino >> SLOT_SHIFT)).cloned();
            // Cannot fail: an earlier server has encoded it.
            let found = wire::Inode::decode(&it.found[..]).unwrap_or_default();
            let children = it.children.unwrap_or_default();
            let node = Node::new(slot, self.first_generation, it.parent, &found, children);
            node.lookups.store(it.lookups, Ordering::Relaxed);
            self.nodes.insert(ino, Arc::new(node));
        }
        for (number, ino) in self.ledger.all::<u64>(Kind::SnapshotHandle) {
            if let Ok(node) = self.get(ino) {
                self.add_handle(number, node);
            }
        }
    }
}
