//! The records of file locks. The kernel keeps no copy of them, and under a lock delegation neither does the OM.

use prost::Message;

use crate::ledger::Kind;
use crate::session::lock_table::{FileState, Locks};
use crate::wire::FileLock;

#[derive(Clone, PartialEq, Message)]
struct LocksRecord {
    #[prost(uint64, optional, tag = "1")]
    bucket: Option<u64>,
    #[prost(message, repeated, tag = "2")]
    locks: Vec<FileLock>,
    #[prost(message, repeated, tag = "3")]
    owners: Vec<OwnerRecord>,
    #[prost(bool, tag = "4")]
    is_lost: bool,
}

#[derive(Clone, PartialEq, Message)]
struct OwnerRecord {
    #[prost(fixed64, tag = "1")]
    owner: u64,
    #[prost(uint64, tag = "2")]
    handle: u64,
    #[prost(uint32, tag = "3")]
    uid: u32,
}

impl Locks {
    pub(super) fn record(&self, id: u64, file: &mut FileState) {
        file.is_recorded = true;
        let owner = |(owner, handle): (&u64, &u64)| OwnerRecord {
            owner: *owner,
            handle: *handle,
            uid: file.uid_of(*owner).unwrap_or(0),
        };
        self.ledger.put(Kind::Locks, id, || LocksRecord {
            bucket: file.bucket,
            locks: file.locks.clone(),
            owners: file.handles.iter().map(owner).collect(),
            is_lost: self.is_lost(id),
        });
    }

    /// Adds the locks of the last server whose handle `is_open`. Returns their files and buckets: the OM may have other locks.
    pub(crate) fn restore(&self, is_open: impl Fn(u64) -> bool) -> Vec<(u64, Option<u64>)> {
        let (mut table, mut files) = (self.table.lock(), Vec::new());
        for (id, mut record) in self.ledger.all::<LocksRecord>(Kind::Locks) {
            let file = table.file(id);
            for it in record.owners.iter().filter(|it| is_open(it.handle)) {
                file.handles.insert(it.owner, it.handle);
                file.uids.insert(it.owner, it.uid);
            }
            record
                .locks
                .retain(|lock| file.handles.contains_key(&lock.owner));
            let count = record.locks.len();
            if record.is_lost && count > 0 {
                self.lost.insert(id);
            }
            (file.bucket, file.locks, file.is_recorded) = (record.bucket, record.locks, true);
            file.uncertain = record.bucket.is_some() && !record.is_lost;
            table.count += count;
            table.recount(id, usize::saturating_add);
            files.push((id, record.bucket));
        }
        self.summarize(&table);
        files
    }
}
