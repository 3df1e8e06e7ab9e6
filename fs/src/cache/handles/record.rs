//! The records of the handles that the kernel holds.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use prost::Message;

use crate::cache::handles::owners::{Owners, OwnersRecord};
use crate::cache::handles::{FileHandle, Handle, HandleTable};
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::listing::DirHandle;
use crate::ledger::{self, Kind};

/// The report of a write-back error does not change the record, so the next server reports that error once more.
#[derive(Clone, PartialEq, Message)]
struct HandleRecord {
    #[prost(uint64, tag = "1")]
    ino: u64,
    #[prost(bool, tag = "2")]
    is_directory: bool,
    #[prost(bool, tag = "3")]
    writable: bool,
    #[prost(bool, tag = "4")]
    direct: bool,
    #[prost(uint64, tag = "5")]
    failures_seen: u64,
    #[prost(uint32, tag = "6")]
    evictions: u32,
    #[prost(message, optional, tag = "7")]
    owners: Option<OwnersRecord>,
    #[prost(bool, tag = "8")]
    closing: bool,
    #[prost(uint64, optional, tag = "12")]
    index_at_open: Option<u64>,
    #[prost(bool, tag = "110")]
    keeps_reads: bool,
    #[prost(string, optional, tag = "45")]
    user: Option<String>,
}

/// Returns the numbers of the open files of the server that uses the `ledger`.
pub(crate) fn peek_open_files(ledger: &File) -> io::Result<BTreeSet<u64>> {
    let handles = ledger::peek::<HandleRecord>(ledger, Kind::Handle)?.into_iter();
    Ok(handles
        .filter(|it| !it.is_directory)
        .map(|it| it.ino)
        .collect())
}

impl Handle {
    fn to_record(&self) -> HandleRecord {
        match self {
            Self::File(file) => HandleRecord {
                ino: file.inode.id,
                is_directory: false,
                writable: file.writable,
                direct: file.direct,
                keeps_reads: file.keeps_reads,
                failures_seen: file.failures_seen.load(Ordering::Acquire),
                evictions: file.evictions,
                owners: file.owners.get().map(|owners| owners.to_record()),
                index_at_open: file.inode.index_at_open(),
                closing: file.closing.load(Ordering::Relaxed),
                user: file.user.get().map(|it| it.to_string()),
            },
            Self::Dir(dir) => HandleRecord {
                ino: dir.inode.id,
                is_directory: true,
                failures_seen: dir.failures_seen.load(Ordering::Acquire),
                ..HandleRecord::default()
            },
        }
    }

    fn from_record(number: u64, record: HandleRecord, inode: Arc<Inode>) -> Self {
        let failures_seen = AtomicU64::new(record.failures_seen);
        if record.is_directory {
            return Self::Dir(Arc::new(DirHandle {
                inode,
                cursor: tokio::sync::Mutex::default(),
                next_page: parking_lot::Mutex::default(),
                is_name_search: false.into(),
                failures_seen,
            }));
        }
        inode.add_handle(record.direct);
        let user = record.user.map(Arc::<str>::from);
        if record.writable {
            inode.restore_mappings(record.index_at_open);
            inode.add_writing_handle();
            // It may have written through the last server.
            inode.note_edit(user.as_ref());
        }
        if record.closing {
            inode.begin_closing(record.writable);
        }
        if record.evictions != inode.eviction_count() {
            inode.note_evicted_handle();
        }
        let owners = record
            .owners
            .map(|it| Arc::new(Owners::from_record(number, it)));
        if let Some(owners) = &owners {
            inode.data().editors.lock().push(owners.clone());
        }
        Self::File(Arc::new(FileHandle {
            inode,
            writable: record.writable,
            direct: record.direct,
            keeps_reads: record.keeps_reads,
            populates: false,
            has_met_other_mount: AtomicBool::new(false),
            closing: AtomicBool::new(record.closing),
            failures_seen,
            failures_closed: AtomicU64::new(record.failures_seen),
            evictions: record.evictions,
            user: user.map_or_else(OnceLock::new, OnceLock::from),
            owners: owners.map_or_else(OnceLock::new, OnceLock::from),
        }))
    }
}

impl HandleTable {
    /// Whether the handles outlast this server.
    pub(crate) fn are_recorded(&self) -> bool {
        self.ledger.is_kept()
    }

    /// Precedes the reply that passes the handle to the kernel.
    pub(crate) fn record(&self, number: u64) {
        if let Ok(handle) = self.get(number) {
            self.ledger.put(Kind::Handle, number, || handle.to_record());
        }
    }

    /// Follows a change of the handle's owners, or the first close of a writable one.
    pub(crate) fn update_record(&self, number: u64) {
        if let Ok(handle) = self.get(number) {
            self.ledger
                .replace(Kind::Handle, number, || handle.to_record());
        }
    }

    /// Records whether the mount has given up the changes of `owners`.
    pub(crate) fn set_lost(&self, owners: &Owners, has_lost: bool) {
        if owners.has_lost.swap(has_lost, Ordering::AcqRel) != has_lost {
            self.update_record(owners.handle);
        }
    }

    /// Precedes the release, which the next server completes even if the kernel does not repeat it.
    pub(crate) fn remove_record(&self, number: u64) {
        self.ledger.remove(Kind::Handle, number);
    }

    /// Opens the handles of the last server again, without telling the OM.
    pub(crate) fn restore(&self, inodes: &InodeTable) {
        for (number, record) in self.ledger.all::<HandleRecord>(Kind::Handle) {
            if let Some(inode) = inodes.peek(record.ino) {
                self.handles
                    .insert(number, Handle::from_record(number, record, inode));
            }
        }
    }
}
