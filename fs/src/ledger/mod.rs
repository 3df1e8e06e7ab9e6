//! The ledger: the state that the next server of a mount needs, in a memory file that the guard holds (docs/design/caching.md).
//!
//! Each component keeps its own records current, and restores itself from them. A record precedes the reply that relies on
//! it. Records are protobuf messages, which the next release reads too: never reuse a kind or a field number.

mod blocks;
pub(crate) mod change;

use std::fmt;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ozone_client::DirectoryStore;
use parking_lot::Mutex;
use prost::Message;

use self::blocks::Blocks;
use crate::wire::DirectoryNumber;

/// The type of a record, and the meaning of its id. A kind without one has a single record, with the id 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The identity of the mount at the OM.
    Client = 1,
    /// The mount point.
    MountPoint = 2,
    /// The kernel's INIT.
    Protocol = 3,
    /// The root and the node ids. This and all further kinds end with their epoch.
    Tree = 16,
    Session = 17,
    /// A directory of an object store, by its key in the client's table.
    Directory = 18,
    /// A live inode, by its number.
    Node = 19,
    /// The write-back errors of an inode, by its number.
    Failures = 20,
    /// The unpublished changes of an object, by its inode number.
    Draft = 21,
    /// The number of a file with writes that would end with the process.
    Unsent = 22,
    /// A live file or directory that is open, by its handle.
    Handle = 23,
    /// The start of the generations of inodes in snapshots.
    FirstGeneration = 24,
    /// By the number of the slot.
    SnapshotSlot = 25,
    /// By inode number.
    SnapshotNode = 26,
    /// By handle.
    SnapshotHandle = 27,
    /// A change in the write-back queue. The ids give their order.
    Part = 28,
    /// The batch in flight.
    Batch = 29,
    /// The effect of a request without a reply, by the kernel's id of it.
    Effect = 30,
    /// The locks on a file whose lock delegation the session may hold too, by its inode number.
    Locks = 31,
    // Release 0.5.0 has used 32.
    /// A recall that the OM does not repeat.
    Recall = 33,
    /// A page of listed names.
    Listing = 34,
    /// A directory that a 32-bit program has open, by handle.
    Numbering = 35,
    /// The positions in one reply to such a program.
    Numbered = 36,
    /// The number of a file with an append whose further parts may follow.
    Append = 37,
    /// The digests of some cached pages of a file with several writers.
    PageBases = 40,
    /// A fenced directory, by its inode number.
    Fence = 41,
    /// A quota reservation that the session may hold, by the directory of its scope.
    Reservation = 60,
}

struct Shared {
    blocks: Blocks,
    /// Only the [`Ledger`]s with this number have access.
    era: u64,
    has_failed: bool,
    /// The last record. Its memory serves the next.
    encoded: Vec<u8>,
}

impl Shared {
    fn put(&mut self, kind: Kind, id: u64, record: &impl Message) {
        self.encoded.clear();
        // Fails only for a buffer that cannot grow.
        let _ = record.encode(&mut self.encoded);
        self.put_encoded(kind, id);
    }

    fn put_encoded(&mut self, kind: Kind, id: u64) {
        if let Err(error) = self.blocks.put((kind as u8, id), &self.encoded)
            && !std::mem::replace(&mut self.has_failed, true)
        {
            tracing::error!(%error, "cannot extend the ledger: the mount will end with this server");
        }
    }
}

/// Returns the time of the last [`Ledger::set_watchdog`] of the server that uses `file`, if it has called that.
pub(crate) fn read_watchdog(file: &File) -> io::Result<Option<Duration>> {
    let nanos = blocks::read_watchdog(file)?;
    Ok((nanos != 0).then(|| Duration::from_nanos(nanos)))
}

/// Returns the records of a kind while a server uses `file`. A long record has only its first fields.
pub(crate) fn peek<M: Message + Default>(file: &File, kind: Kind) -> io::Result<Vec<M>> {
    let decode = |start: Vec<u8>| {
        let mut record = M::default();
        // The fields before the cut stay.
        let _ = record.merge(&start[..]);
        record
    };
    Ok(blocks::read_starts(file, kind as u8)?
        .into_iter()
        .map(decode)
        .collect())
}

/// Access to the ledger. The default, for a mount without a guard, keeps nothing.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    shared: Option<Arc<Mutex<Shared>>>,
    era: u64,
}

impl fmt::Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ledger")
    }
}

impl Ledger {
    /// Opens the ledger in `file`, or begins one if that is empty. No other process may use it meanwhile. Blocks.
    pub(crate) fn open(file: Arc<File>) -> io::Result<Self> {
        let shared = Shared {
            blocks: Blocks::open(file)?,
            era: 0,
            has_failed: false,
            encoded: Vec::new(),
        };
        Ok(Self {
            shared: Some(Arc::new(Mutex::new(shared))),
            era: 0,
        })
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.shared.is_some()
    }

    /// Whether the next server could rely on the records.
    pub(crate) fn is_complete(&self) -> bool {
        self.shared.as_ref().is_some_and(|it| !it.lock().has_failed)
    }

    /// Promises the guard to call this again before `deadline`, on the clock of leases.
    pub(crate) fn set_watchdog(&self, deadline: Duration) {
        let nanos = u64::try_from(deadline.as_nanos()).unwrap_or(u64::MAX);
        self.with(|shared| shared.blocks.set_watchdog(nanos));
    }

    fn with<T>(&self, access: impl FnOnce(&mut Shared) -> T) -> Option<T> {
        let mut shared = self.shared.as_ref()?.lock();
        (shared.era == self.era).then(|| access(&mut shared))
    }

    /// Ends all present access, so that the end of this process's components removes no record. Returns a new one.
    pub(crate) fn freeze(&self) -> Self {
        let era = self.shared.as_ref().map_or(0, |shared| {
            let mut shared = shared.lock();
            shared.era += 1;
            shared.era
        });
        Self {
            shared: self.shared.clone(),
            era,
        }
    }

    /// Like [`freeze`](Self::freeze), and removes the records of the present epoch, beginning with [`Kind::Tree`].
    pub(crate) fn begin_epoch(&self) -> Self {
        let next = self.freeze();
        next.with(|shared| {
            for key in shared.blocks.keys(|tag| tag >= Kind::Tree as u8) {
                shared.blocks.remove(key);
            }
        });
        next
    }

    /// Returns access that lasts until the next epoch begins, even if that of `self` has ended.
    pub(crate) fn current(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            era: self.shared.as_ref().map_or(0, |shared| shared.lock().era),
        }
    }

    /// Adds or replaces a record. Callers that may race for one record hold a lock of their own.
    pub(crate) fn put<M: Message>(&self, kind: Kind, id: u64, record: impl FnOnce() -> M) {
        if self.is_kept() {
            let value = record();
            self.with(|shared| shared.put(kind, id, &value));
        }
    }

    /// Like [`put`](Self::put), but adds no record.
    pub(crate) fn replace<M: Message>(&self, kind: Kind, id: u64, record: impl FnOnce() -> M) {
        if self.is_kept() {
            let value = record();
            self.with(|shared| {
                if shared.blocks.contains((kind as u8, id)) {
                    shared.put(kind, id, &value);
                }
            });
        }
    }

    /// Adds a record under the [`next_id`](Self::next_id).
    pub(crate) fn add<M: Message>(&self, kind: Kind, record: impl FnOnce() -> M) -> Option<Record> {
        let value = self.is_kept().then(record)?;
        let id = self.with(|shared| {
            let id = shared.blocks.next_sequence();
            shared.put(kind, id, &value);
            id
        })?;
        Some(self.adopt(kind, id))
    }

    /// Takes charge of a record that an earlier server has added.
    pub(crate) fn adopt(&self, kind: Kind, id: u64) -> Record {
        Record {
            ledger: self.clone(),
            kind,
            id,
        }
    }

    /// Returns a number above all ids that [`add`](Self::add) has given to present records, and below all later ones.
    pub(crate) fn next_id(&self) -> u64 {
        self.with(|shared| shared.blocks.next_sequence())
            .unwrap_or(0)
    }

    pub(crate) fn remove(&self, kind: Kind, id: u64) {
        self.with(|shared| shared.blocks.remove((kind as u8, id)));
    }

    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.with(|shared| shared.blocks.count(kind as u8))
            .unwrap_or(0)
    }

    pub(crate) fn get<M: Message + Default>(&self, kind: Kind, id: u64) -> Option<M> {
        let value = self.with(|shared| shared.blocks.get((kind as u8, id)))??;
        M::decode(&value[..])
            .inspect_err(
                |error| tracing::error!(?kind, id, %error, "cannot read a record of the ledger"),
            )
            .ok()
    }

    /// Returns all records of a kind, in the order of their ids.
    pub(crate) fn all<M: Message + Default>(&self, kind: Kind) -> Vec<(u64, M)> {
        let keys = self.with(|shared| shared.blocks.keys(|tag| tag == kind as u8));
        let ids = keys.into_iter().flatten().map(|(_, id)| id);
        ids.filter_map(|id| Some((id, self.get(kind, id)?)))
            .collect()
    }
}

impl DirectoryStore for Ledger {
    fn save(&self, key: u64, entry: Option<DirectoryNumber>) {
        match entry {
            Some(entry) => self.put(Kind::Directory, key, || entry),
            None => self.remove(Kind::Directory, key),
        }
    }
}

/// A record that is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Record {
    ledger: Ledger,
    kind: Kind,
    id: u64,
}

impl Record {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.ledger.remove(self.kind, self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_epoch_keeps_the_identity_and_ignores_the_components_of_the_old_one() {
        let old = Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap();
        old.put(Kind::Client, 0, || 1u64);
        old.put(Kind::Node, 5, || 2u64);
        let new = old.begin_epoch();
        new.put(Kind::Node, 6, || 3u64);
        old.put(Kind::Node, 7, || 4u64);
        old.remove(Kind::Node, 6);
        assert_eq!(new.get::<u64>(Kind::Client, 0), Some(1));
        assert_eq!(new.all::<u64>(Kind::Node), [(6, 3)]);
    }
}
