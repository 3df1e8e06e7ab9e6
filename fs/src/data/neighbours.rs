//! Read-ahead across small files (docs/design/data-path.md). A program that reads the files of a directory in the order of its
//! listing, as `tar`, `grep -r` and `cp -r` do, finds the next ones already fetched. In any other order, it finds their
//! extent maps.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_client::FileReader;
use ozone_client::data::Data;
use ozone_client::timesheet::Timesheet;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::cache::inode::Version;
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

/// A file to fetch, with the version of that row.
pub(crate) type Wanted = (wire::Inode, Version);

/// The first read of a small file, with the part of its directory that its tree has cached.
pub(crate) trait Reading {
    /// Another entry of the directory.
    type Sibling;

    /// Returns the inode numbers of the file and of its directory, and its name.
    fn place(&self) -> (u64, u64, Bytes);

    /// Returns up to `limit` cached entries after `name`.
    fn following(&self, name: &[u8], limit: usize) -> Vec<Self::Sibling>;

    /// Returns the inode number.
    fn id(&self, sibling: &Self::Sibling) -> u64;

    /// Returns `None` unless it is a small file that is worth fetching.
    fn wanted(&self, sibling: &Self::Sibling) -> Option<Wanted>;

    /// Returns the file itself, if it may join a batch.
    fn own(&self) -> Option<Wanted>;

    /// Returns the present version of the file itself.
    fn version(&self) -> Version;

    fn data(&self) -> Data;
}

/// One version of a file.
pub(crate) struct Prefetched {
    pub(crate) version: Version,
    /// Has the whole extent map.
    pub(crate) reader: FileReader,
    pub(crate) content: Option<Bytes>,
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
    runtime: Handle,
    fetches: Timesheet,
}

impl Neighbours {
    pub(crate) fn new(runtime: &Handle) -> Self {
        Self {
            state: Mutex::default(),
            runtime: runtime.clone(),
            fetches: Timesheet::default(),
        }
    }

    /// Returns the file if it was fetched ahead, and starts to fetch others.
    pub(crate) async fn take(&self, file: &impl Reading) -> Option<Prefetched> {
        let fetch = self.read_ahead(file)?;
        let fetched = self.fetches.follow(fetch.result).await.ok()?;
        if fetched.version != file.version() {
            return None;
        }
        metrics::counter!(metric::FS_PREFETCHED_FILES).increment(1);
        Some(fetched)
    }

    /// Returns the fetch of the file itself.
    fn read_ahead(&self, file: &impl Reading) -> Option<Fetch> {
        let ((id, dir, name), mut state) = (file.place(), self.state.lock());
        let (last_dir, last) = std::mem::replace(&mut state.last, (dir, name.clone()));
        let follows = |name: &[u8]| file.following(name, 2).iter().any(|it| file.id(it) == id);
        state.was_in_order = if last_dir == dir {
            follows(&last)
        } else {
            state.was_in_order && follows(b"")
        };
        state.add_credits(CREDITS_PER_READ);
        if let Some((depth, others)) = plan(&state, file, (id, &name)) {
            if depth == Depth::Map {
                state.add_credits(-(others.len() as i64));
            }
            let own = state.depth(id).is_none().then(|| file.own()).flatten();
            let files = own.map(|it| (id, it)).into_iter().chain(others);
            self.start(&mut state, file.data(), files, depth);
        }
        state.remove(id)
    }

    /// Starts one batch with the first of the `wanted` files, each with its inode number.
    fn start(
        &self,
        state: &mut State,
        data: Data,
        wanted: impl Iterator<Item = (u64, Wanted)>,
        depth: Depth,
    ) {
        let (mut files, mut deliveries, mut total) = (Vec::new(), Vec::new(), 0);
        for (id, (file, version)) in wanted.take(BATCH_FILES) {
            let size = file.row.as_ref().map_or(0, |row| row.size);
            let holds_content = depth == Depth::Content || size <= INLINE_BYTES;
            let bytes = READER_BYTES + if holds_content { size } else { 0 };
            total += bytes;
            if total > BATCH_BYTES {
                break;
            }
            let result = state.insert(id, depth, bytes);
            files.push(file);
            deliveries.push(Delivery { version, result });
        }
        self.runtime
            .spawn(self.fetches.scope(fetch(data, files, deliveries, depth)));
    }
}

/// Returns the other files of a batch that is due, with their inode numbers.
fn plan(
    state: &State,
    file: &impl Reading,
    (id, name): (u64, &[u8]),
) -> Option<(Depth, Vec<(u64, Wanted)>)> {
    let missing = |siblings: Vec<_>, depth| {
        siblings.into_iter().filter_map(move |sibling| {
            let id = Some(file.id(&sibling)).filter(|id| state.depth(*id) < Some(depth))?;
            Some((id, file.wanted(&sibling)?))
        })
    };
    let (depth, siblings) = match state.depth(id) {
        fetched if state.was_in_order || fetched == Some(Depth::Content) => {
            missing(file.following(name, LOOKAHEAD), Depth::Content).next()?;
            let siblings = file.following(name, LOOKAHEAD + BATCH_FILES);
            (Depth::Content, siblings)
        }
        None if state.credits >= MIN_CREDITS => {
            let mut siblings = file.following(name, BATCH_FILES);
            let from_start = file.following(b"", BATCH_FILES - siblings.len());
            siblings.extend(from_start.into_iter().take_while(|it| file.id(it) != id));
            (Depth::Map, siblings)
        }
        _ => return None,
    };
    let others = Vec::from_iter(missing(siblings, depth));
    (!others.is_empty()).then_some((depth, others))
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

/// Whether the file takes part in the read-ahead.
pub(crate) fn is_small(row: &InodeRow) -> bool {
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
