//! Read-ahead across small files (docs/adr/0030). A program that reads the files of a directory in the order of its
//! listing, as `tar`, `grep -r` and `cp -r` do, finds the next ones already fetched. In any other order, it finds their
//! extent maps.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_client::FileReader;
use ozone_client::data::Data;
use ozone_client::timesheet::Timesheet;
use ozone_common::metric;
use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::cache::inode::table::InodeTable;
use crate::cache::inode::{Inode, Version};
use crate::session::sessions::Sessions;
use crate::wire::{self, InodeKind, InodeRow};

/// Largest file that is fetched ahead, in bytes.
const MAX_FILE_BYTES: u64 = 128 << 10;
/// The next batch starts when a file among this many following names is not fetched yet.
const LOOKAHEAD: usize = 24;
/// The limits of one batch.
const BATCH_FILES: usize = 64;
const BATCH_BYTES: u64 = 2 << 20;
/// Limit of the memory of all fetches that wait for a read, in bytes.
const CAPACITY: u64 = 32 << 20;
/// Estimated memory of a reader with its map, in bytes.
const READER_BYTES: u64 = 4 << 10;
/// The map of a file up to this size may hold its content.
const INLINE_BYTES: u64 = 16 << 10;
/// A map that is fetched out of order costs one credit, and more if it is evicted unused. Reads earn the credits. So a
/// data set that is too large to profit wastes two maps for each read.
const CREDITS_PER_READ: i64 = 8;
const CREDITS_PER_EVICTION: i64 = 3;
const MIN_CREDITS: i64 = 32;
const MAX_CREDITS: i64 = 256;

/// How much of a file is fetched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    Map,
    Content,
}

/// One version of a file.
pub(super) struct Prefetched {
    pub(super) version: Version,
    /// Has the whole extent map.
    pub(super) reader: FileReader,
    pub(super) content: Option<Bytes>,
}

/// A running or completed fetch.
struct Fetch {
    number: u64,
    depth: Depth,
    bytes: u64,
    result: oneshot::Receiver<Prefetched>,
}

/// The sending end of a [`Fetch`].
struct Delivery {
    version: Version,
    result: oneshot::Sender<Prefetched>,
}

impl Delivery {
    fn send(self, reader: FileReader, content: Option<Bytes>) {
        let version = self.version;
        // The fetch may have been evicted.
        let _ = self.result.send(Prefetched {
            version,
            reader,
            content,
        });
    }
}

#[derive(Default)]
struct State {
    /// Directory id and name of the last small file that was read, and whether it followed the one before it.
    last: (u64, Bytes),
    was_in_order: bool,
    /// By inode number.
    fetches: HashMap<u64, Fetch>,
    /// Inode numbers by the number of their fetch.
    by_age: BTreeMap<u64, u64>,
    bytes: u64,
    credits: i64,
}

impl State {
    fn depth(&self, id: u64) -> Option<Depth> {
        self.fetches.get(&id).map(|fetch| fetch.depth)
    }

    fn add_credits(&mut self, credits: i64) {
        self.credits = (self.credits + credits).clamp(-MAX_CREDITS, MAX_CREDITS);
    }

    /// Evicts the oldest fetches to make room.
    fn insert(&mut self, id: u64, depth: Depth, bytes: u64) -> oneshot::Sender<Prefetched> {
        self.remove(id);
        while self.bytes + bytes > CAPACITY
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.remove(oldest);
            self.add_credits(-CREDITS_PER_EVICTION);
        }
        let number = self.by_age.last_key_value().map_or(0, |(last, _)| last + 1);
        let (sender, result) = oneshot::channel();
        self.by_age.insert(number, id);
        self.fetches.insert(
            id,
            Fetch {
                number,
                depth,
                bytes,
                result,
            },
        );
        self.bytes += bytes;
        sender
    }

    fn remove(&mut self, id: u64) -> Option<Fetch> {
        let fetch = self.fetches.remove(&id)?;
        self.by_age.remove(&fetch.number);
        self.bytes -= fetch.bytes;
        Some(fetch)
    }
}

/// The fetched files of a mount.
pub(crate) struct Neighbours {
    state: Mutex<State>,
    inodes: Arc<InodeTable>,
    sessions: Arc<Sessions>,
    runtime: Handle,
    fetches: Timesheet,
}

#[boxed_async]
impl Neighbours {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        sessions: &Arc<Sessions>,
        runtime: &Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            inodes: inodes.clone(),
            sessions: sessions.clone(),
            runtime: runtime.clone(),
            fetches: Timesheet::default(),
        })
    }

    /// Called for the first read of a file's committed data. Returns the file if it was fetched ahead, and starts to
    /// fetch others.
    pub(super) async fn take(&self, inode: &Inode) -> Option<Prefetched> {
        if !inode.with_row(is_small) {
            return None;
        }
        self.read_ahead(inode);
        let fetch = self.state.lock().remove(inode.id)?;
        let fetched = self.fetches.follow(fetch.result).await.ok()?;
        if fetched.version != inode.version() {
            return None;
        }
        metrics::counter!(metric::FS_PREFETCHED_FILES).increment(1);
        Some(fetched)
    }

    fn read_ahead(&self, inode: &Inode) {
        let (dir, name) = (inode.parent().parent_id, inode.reference().name);
        let mut state = self.state.lock();
        let (last_dir, last) = std::mem::replace(&mut state.last, (dir, name.clone()));
        let follows = |name: &[u8]| self.following(dir, name, 2).contains(&inode.id);
        let in_order = if last_dir == dir {
            follows(&last)
        } else {
            state.was_in_order && follows(b"")
        };
        state.was_in_order = in_order;
        state.add_credits(CREDITS_PER_READ);
        let fetched = state.depth(inode.id);
        let (depth, ids) = if in_order || fetched == Some(Depth::Content) {
            let next = self.following(dir, &name, LOOKAHEAD);
            if self.candidates(&state, next, Depth::Content).is_empty() {
                return;
            }
            (
                Depth::Content,
                self.following(dir, &name, LOOKAHEAD + BATCH_FILES),
            )
        } else if fetched.is_none() && state.credits >= MIN_CREDITS {
            let mut ids = self.following(dir, &name, BATCH_FILES);
            let from_start = self.following(dir, b"", BATCH_FILES - ids.len());
            ids.extend(from_start.into_iter().take_while(|id| *id != inode.id));
            (Depth::Map, ids)
        } else {
            return;
        };
        let others = self.candidates(&state, ids, depth);
        if others.is_empty() {
            return;
        }
        if depth == Depth::Map {
            state.add_credits(-(others.len() as i64));
        }
        let own = (fetched.is_none() && is_settled(inode)).then_some(inode);
        self.start(
            &mut state,
            self.sessions.data_of(inode),
            own.into_iter().chain(others.iter().map(|it| &**it)),
            depth,
        );
    }

    /// Returns the inode numbers of the cached entries of the directory `dir` that follow `name`.
    fn following(&self, dir: u64, name: &[u8], limit: usize) -> Vec<u64> {
        let dir = self.inodes.peek(dir);
        dir.map(|dir| dir.names().lock().following(name, limit))
            .unwrap_or_default()
    }

    /// Returns the files among `ids` that are worth fetching to `depth`.
    fn candidates(&self, state: &State, ids: Vec<u64>, depth: Depth) -> Vec<Arc<Inode>> {
        ids.into_iter()
            .filter(|id| state.depth(*id) < Some(depth))
            .filter_map(|id| self.inodes.peek(id))
            // The kernel probably has the pages of a file that was opened before.
            .filter(|inode| {
                inode.cached().is_none() && is_settled(inode) && inode.with_row(is_small)
            })
            .collect()
    }

    /// Starts one batch with the first of `inodes`.
    fn start<'a>(
        &self,
        state: &mut State,
        data: Data,
        inodes: impl Iterator<Item = &'a Inode>,
        depth: Depth,
    ) {
        let (mut files, mut deliveries, mut total) = (Vec::new(), Vec::new(), 0);
        for inode in inodes.take(BATCH_FILES) {
            let (file, version) = inode.to_wire();
            let size = file.row.as_ref().map_or(0, |row| row.size);
            let holds_content = depth == Depth::Content || size <= INLINE_BYTES;
            let bytes = READER_BYTES + if holds_content { size } else { 0 };
            total += bytes;
            if total > BATCH_BYTES {
                break;
            }
            let result = state.insert(inode.id, depth, bytes);
            files.push(file);
            deliveries.push(Delivery { version, result });
        }
        self.runtime
            .spawn(self.fetches.scope(fetch(data, files, deliveries, depth)));
    }
}

/// Fetches a batch. A file that is not delivered is left to its own read, which also reports errors.
async fn fetch(data: Data, files: Vec<wire::Inode>, deliveries: Vec<Delivery>, depth: Depth) {
    let found = data.readers(files).await.unwrap_or_default();
    let (mut readers, mut waiting) = (Vec::new(), Vec::new());
    for (reader, delivery) in found.into_iter().zip(deliveries) {
        let Some(reader) = reader else { continue };
        if depth == Depth::Content {
            readers.push(reader);
            waiting.push(delivery);
        } else if reader.size() <= INLINE_BYTES || !reader.has_inline_data() {
            delivery.send(reader, None);
        }
    }
    let mut reads = FuturesUnordered::new();
    for ((read, reader), delivery) in data
        .read_files(&readers)
        .into_iter()
        .zip(readers)
        .zip(waiting)
    {
        reads.push(async move { delivery.send(reader, read.await) });
    }
    while reads.next().await.is_some() {}
}

/// Whether the cached row is the OM's.
fn is_settled(inode: &Inode) -> bool {
    inode.is_leased() && !inode.has_queued_changes()
}

fn is_small(row: &InodeRow) -> bool {
    row.kind() == InodeKind::File && (1..=MAX_FILE_BYTES).contains(&row.size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_fetches_are_evicted_oldest_first_and_cost_credits() {
        let mut state = State::default();
        for id in [1, 2, 3, 1, 4, 5] {
            drop(state.insert(id, Depth::Content, CAPACITY / 4));
        }
        assert!(state.by_age.values().eq(&[3, 1, 4, 5]));
        assert_eq!((state.fetches.len(), state.bytes), (4, CAPACITY));
        assert_eq!(state.credits, -CREDITS_PER_EVICTION);
    }
}
