//! Reads a file: the extent map from the OM, the data from the datanodes.
//!
//! Only holes read as zeros. A read waits for unreachable data, and is short only at the end of the file.
//!
//! Compaction moves data without a new data version and without an invalidation. The bytes at an address never change, so
//! a stale map gives the right data or an error. After an error, the reader fetches the map again.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use ozone_blockio::{BlockRange, BlockReader, join};
use ozone_proto::namespace::{
    CommitRequest, GetExtentsRequest, GetExtentsResponse, Inode, InodeRef,
};
use ozone_proto::om::Status;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cache::{self, PageKey, PageStore, Pages};
use super::extent_map::{ExtentMap, Piece, Run};
use super::key_pin::KeyPin;
use super::read_ahead::{self, Budget, Part, ReadAhead};
use super::recent::RecentReads;
use super::{Data, Retries};
use crate::namespace::{Namespace, location_of};
use crate::timesheet::{Timesheet, Waiting};
use crate::{ClientError, Result};

/// Maximum file range in bytes for a read, and maximum number of extents, per `GetExtents` call.
const MAP_WINDOW: u64 = 1 << 30;
const MAP_LIMIT: u32 = 2048;
/// Up to this file size, the first `GetExtents` call starts at offset 0 regardless of the read's offset.
const WHOLE_MAP_MAX_SIZE: u64 = 64 << 20;
/// Maximum concurrent fetches for one read.
const MAX_CONCURRENT_FETCHES: usize = 16;
/// Maximum attempts to fetch the map of a file that keeps changing.
const MAX_CHANGES: u32 = 10;
/// Maximum attempts to read a range whose data keeps moving.
const MAX_MOVES: u32 = 32;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A reader of one file. Reads may run concurrently.
#[derive(Debug, Clone)]
pub struct FileReader {
    shared: Arc<Shared>,
    /// Prefetches hold only `shared`, so dropping the last clone of the reader cancels them.
    read_ahead: Arc<Mutex<ReadAhead>>,
}

/// Decides how a reader treats a change of the content.
#[derive(Debug)]
pub(super) enum Purpose {
    /// Reads follow the changes.
    File,
    /// All reads belong to one version, or fail. A long download keeps its key open.
    Download(Option<KeyPin>),
}

#[derive(Debug)]
struct Shared {
    blocks: BlockReader,
    pages: Option<Arc<dyn PageStore>>,
    recent: Arc<RecentReads>,
    /// Whether reads use `recent`.
    keeps_reads: AtomicBool,
    namespace: Namespace,
    purpose: Purpose,
    deadline: Duration,
    state: Mutex<State>,
    budget: Arc<Budget>,
    read_ahead: Weak<Mutex<ReadAhead>>,
    prefetches: Timesheet,
    /// Prevents concurrent reads from fetching the same part of the map.
    fetch_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State {
    inode: Inode,
    map: ExtentMap,
    /// Incremented when the map is invalidated. Responses to earlier requests are discarded.
    generation: u64,
    /// The number of commits that have patched the map. Unlike a new generation, they refresh no location.
    patches: u64,
    /// Each read holds a clone from its first failure to its end. Meanwhile the OM must refresh the locations of every
    /// page, because a cached one proves no loss.
    failed_reads: Arc<()>,
    /// The map from before a failed read, in case the OM no longer has the file.
    previous_map: Option<ExtentMap>,
    /// Why that map is in use again.
    refresh_error: Option<ClientError>,
}

/// A failed read of a range.
struct Failure {
    error: ClientError,
    /// The generation of the map that it used.
    generation: u64,
    /// The container, block and offset of each piece.
    sources: Vec<[u64; 3]>,
}

/// A `GetExtents` request for a read at offset `wanted`.
struct MapQuery {
    location: InodeRef,
    wanted: u64,
    requested: Range<u64>,
    generation: u64,
    patches: u64,
    fresh: bool,
}

enum MapLookup<T> {
    Hit(T),
    Miss(MapQuery),
}

impl MapQuery {
    /// Asks for the uncached part of `range`, and for the uncached bytes after it within `window`.
    fn new(state: &State, range: &Range<u64>, size: u64, window: u64) -> Result<Self> {
        let start = match state.map.is_empty() && size <= WHOLE_MAP_MAX_SIZE {
            true => 0,
            false => state.map.first_uncached(range),
        };
        let end = state.map.next_start(range.end).unwrap_or(size).min(size);
        Ok(Self {
            location: location_of(&state.inode)?.clone(),
            wanted: range.start,
            requested: start..end.min(start.saturating_add(window)),
            generation: state.generation,
            patches: state.patches,
            fresh: Arc::strong_count(&state.failed_reads) > 1,
        })
    }

    fn request(&self) -> GetExtentsRequest {
        GetExtentsRequest {
            r#ref: Some(self.location.clone()),
            offset: self.requested.start,
            length: self.requested.end - self.requested.start,
            limit: MAP_LIMIT,
            fresh_locations: self.fresh,
            neighbours: Vec::new(),
        }
    }
}

impl FileReader {
    pub(super) fn new(data: &Data, inode: Inode, purpose: Purpose) -> Self {
        let (env, namespace) = (&data.env, data.pinned());
        let datanodes = data.datanodes(inode.r#ref.as_ref().and_then(|it| it.dir));
        let read_ahead = env.read_ahead_budget.open(env.config.read_ahead);
        let state = State {
            inode,
            map: ExtentMap::default(),
            generation: 0,
            patches: 0,
            failed_reads: Arc::default(),
            previous_map: None,
            refresh_error: None,
        };
        let shared = Shared {
            blocks: BlockReader::new(datanodes),
            pages: env.pages.clone(),
            recent: env.recent.clone(),
            keeps_reads: AtomicBool::new(false),
            namespace,
            purpose,
            deadline: env.config.data_deadline,
            state: Mutex::new(state),
            budget: env.read_ahead_budget.clone(),
            read_ahead: Arc::downgrade(&read_ahead),
            prefetches: Timesheet::default(),
            fetch_lock: tokio::sync::Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            read_ahead,
        }
    }

    /// Caches the first page of the extent map, which came with the inode.
    pub(super) fn add_page(&self, map: GetExtentsResponse) -> Result<()> {
        let mut state = self.shared.state.lock();
        let size = state.size().unwrap_or(0);
        match size {
            0 => Ok(()),
            _ => state.map.add_page(0, 0..size, map),
        }
    }

    /// Returns the pieces of the whole file, if its map is cached.
    pub(super) fn cached_pieces(&self) -> Option<Vec<Piece>> {
        let all = 0..u64::MAX;
        match self.shared.cached(&all, MAP_WINDOW, State::pieces).ok()? {
            MapLookup::Hit((pieces, _)) => Some(pieces),
            MapLookup::Miss(_) => None,
        }
    }

    /// Returns the run of data or of a hole that begins at `offset`, or `None` at the end of the file.
    pub async fn run_at(&self, offset: u64) -> Result<Option<Run>> {
        let run = |state: &State, byte: Range<u64>| {
            Ok(state.map.run(byte.start).filter(|_| !byte.is_empty()))
        };
        let mut retries = Retries::new(self.shared.deadline);
        loop {
            // A hole of any length costs one request.
            let byte = offset..offset.saturating_add(1);
            match self.shared.look_up(byte, u64::MAX, run).await {
                Ok(run) => return Ok(run),
                Err(error) => retries.pause(error).await?,
            }
        }
    }

    pub(super) async fn locate(&self, range: Range<u64>) -> Result<(&BlockReader, Vec<Piece>)> {
        Ok((&self.shared.blocks, self.shared.pieces(range).await?.0))
    }

    pub(super) fn birth_ns(&self) -> u64 {
        self.shared.state.lock().birth_ns()
    }

    /// Whether the whole map is cached and holds data itself.
    pub fn has_inline_data(&self) -> bool {
        let pieces = self.cached_pieces().unwrap_or_default();
        pieces.iter().any(|piece| matches!(piece, Piece::Inline(_)))
    }

    /// Announces sequential reads up to the offset `end`. The next read prefetches a whole window, and none prefetches
    /// beyond `end`. This also holds for the clones of the reader.
    pub fn will_read_to(&self, end: u64) {
        self.read_ahead.lock().announce(end);
    }

    /// Serves repeated reads from the client's memory from now on, for a caller without a cache of its own.
    pub fn keep_reads(&self) {
        self.shared.keeps_reads.store(true, Ordering::Relaxed);
    }

    /// Reads `len` bytes at `offset`. The result is shorter only at the end of the file.
    pub async fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        let pieces = self.read_pieces(offset, len).await?;
        let length = pieces.iter().map(Bytes::len).sum();
        Ok(join(pieces, length))
    }

    /// Like [`read`](Self::read), but returns the received buffers without copying them.
    pub fn read_pieces(&self, offset: u64, len: usize) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let size = self.shared.file_size().await?;
            let end = offset.saturating_add(len as u64).min(size);
            if offset >= end {
                return Ok(Vec::new());
            }
            let shared = &self.shared;
            let start =
                |range| read_ahead::spawn(shared.prefetches.scope(shared.clone().prefetch(range)));
            let (parts, _guard) =
                shared
                    .budget
                    .plan(&self.read_ahead, Instant::now(), offset..end, size, start);
            concat(parts.len(), |index| self.part(&parts[index])).await
        })
    }

    /// Returns the location of the file.
    pub fn location(&self) -> Result<InodeRef> {
        location_of(&self.shared.state.lock().inode).cloned()
    }

    /// Returns the cached file size in bytes.
    pub fn size(&self) -> u64 {
        self.shared.state.lock().size().unwrap_or(0)
    }

    /// Updates the inode, and invalidates the caches if the content has changed.
    pub fn set_inode(&self, inode: Inode) {
        let mut state = self.shared.state.lock();
        let same = state.is_preserved_in(&inode);
        state.inode = inode;
        if !same {
            self.shared.invalidate(&mut state);
        }
    }

    /// Follows a change of the content by this client, whose reply has `found`. Patches the map if the change is a `commit`
    /// of exactly the content that the reader knows.
    ///
    /// The caller must report all parts of a batch, in their order, because they share one data version. Suppose that the
    /// first part writes X and the second Y to the same byte. After the first, the map has X under the final version, so the
    /// second must drop it.
    pub fn follow_change(&self, commit: Option<&CommitRequest>, found: &Inode) {
        let mut state = self.shared.state.lock();
        let Some(((known, size), (new, _))) = content(&state.inode).zip(content(found)) else {
            return;
        };
        if known == new {
            self.shared.invalidate(&mut state);
        } else if let Some(commit) = commit.filter(|_| found.previous_data_version == Some(known)) {
            state.map.patch(commit, size);
            state.inode.row.clone_from(&found.row);
            state.patches += 1;
            self.shared.drop_content(&mut state);
        }
    }

    async fn part(&self, part: &Part) -> Result<Vec<Bytes>> {
        let mut retries = Retries::new(self.shared.deadline);
        let range = match part {
            Part::Direct(range) => range,
            Part::Prefetched { fetch, start, want } => {
                let data = self.shared.prefetches.follow(fetch.clone()).await;
                let data = data.map_err(|at| retries.inherit(at)).ok();
                match data.and_then(|data| read_ahead::slice(&data, *start, want)) {
                    Some(pieces) => return Ok(pieces),
                    // Only the read that needs the data waits for it.
                    None => want,
                }
            }
        };
        loop {
            match self.shared.read_range(range, &mut retries).await {
                Ok(data) => return Ok(data),
                Err(error) => retries.pause(error).await?,
            }
        }
    }
}

impl Shared {
    async fn prefetch(self: Arc<Self>, range: Range<u64>) -> Result<Vec<Bytes>, Option<Instant>> {
        let mut retries = Retries::new(self.deadline);
        let data = self.read_range(&range, &mut retries).await;
        data.map_err(|_| retries.stalled_at())
    }

    /// Reads a range. The result is shorter only if the file was truncated.
    async fn read_range(&self, range: &Range<u64>, retries: &mut Retries) -> Result<Vec<Bytes>> {
        // The sources that have failed, and the newest generation at that time.
        let mut failed: Option<(Vec<[u64; 3]>, u64)> = None;
        let (mut moves, mut refresh_guard) = (0, None);
        loop {
            let Failure {
                error,
                generation,
                sources,
            } = match self.try_range(range, retries).await {
                Ok(data) => return Ok(data),
                Err(failure) => failure,
            };
            match &failed {
                Some((same, newest)) if *same == sources || moves >= MAX_MOVES => {
                    // Only a map that was fetched after the failure proves that the data has not moved.
                    if generation > *newest {
                        return Err(self.state.lock().refresh_error.clone().unwrap_or(error));
                    }
                }
                // The OM has failed, after retries of its own.
                Some(_) if sources.is_empty() => return Err(error),
                _ => {
                    let state = self.state.lock();
                    refresh_guard.get_or_insert_with(|| state.failed_reads.clone());
                    failed = Some((sources, state.generation));
                    moves += 1;
                }
            }
            tracing::debug!(%error, "read failed: refreshing the extent map");
            self.invalidate_locations(generation);
        }
    }

    async fn try_range(
        &self,
        range: &Range<u64>,
        retries: &mut Retries,
    ) -> Result<Vec<Bytes>, Failure> {
        let generation = self.state.lock().generation;
        let no_map = |error| Failure {
            error,
            generation,
            sources: Vec::new(),
        };
        if let Some(store) = self.pages.as_deref().filter(|store| store.is_open())
            && let Some(data) = Box::pin(self.read_pages(store, range, retries))
                .await
                .map_err(no_map)?
        {
            return Ok(data);
        }
        let (pieces, generation) = self.pieces(range.clone()).await.map_err(no_map)?;
        // Each function that took the future by value would hold another copy of it.
        let fetches = pin!(concat(pieces.len(), |index| self.fetch(&pieces[index])));
        match retries.attempt(fetches).await {
            Ok(data) => Ok(data),
            Err(error) => {
                let sources = pieces.iter().filter_map(Piece::address).collect();
                Err(Failure {
                    error,
                    generation,
                    sources,
                })
            }
        }
    }

    /// Reads a range as part of whole pages. Returns `None` after a failure that may lie outside the range.
    async fn read_pages(
        &self,
        store: &dyn PageStore,
        range: &Range<u64>,
        retries: &mut Retries,
    ) -> Result<Option<Vec<Bytes>>> {
        let wide = cache::widen(range);
        let mut pieces = match self.pieces(wide.clone()).await {
            Ok((pieces, _)) => cache::place(wide.start, pieces),
            Err(_) if self.state.lock().map.covers(range) => return Ok(None),
            Err(error) => return Err(error),
        };
        pieces.retain(|(place, _)| place.start < range.end && range.start < place.end);
        let (Some((first, _)), Some((last, _))) = (pieces.first(), pieces.last()) else {
            return Ok(Some(Vec::new()));
        };
        let (start, wanted) = (first.start, range.start..range.end.min(last.end));
        let reads = concat(pieces.len(), |index| {
            self.fetch_pages(store, &pieces[index])
        });
        let data = retries.attempt(Box::pin(reads)).await;
        Ok(data
            .ok()
            .and_then(|data| read_ahead::slice(&data, start, &wanted)))
    }

    async fn fetch_pages(
        &self,
        store: &dyn PageStore,
        (place, piece): &(Range<u64>, Piece),
    ) -> Result<Vec<Bytes>> {
        let Piece::Block(range) = piece else {
            return self.fetch(piece).await;
        };
        let pages = Pages::new(range.clone(), place.start, self.state.lock().birth_ns());
        Ok(pages.read(store, &self.blocks).await?)
    }

    async fn fetch(&self, piece: &Piece) -> Result<Vec<Bytes>> {
        match piece {
            Piece::Hole(length) => Ok(zeros(*length)),
            Piece::Inline(data) => Ok(vec![data.clone()]),
            Piece::Block(range) => {
                let key = self.recent_key(range);
                if let Some(content) = key.and_then(|key| self.recent.get(key)) {
                    return Ok(vec![content]);
                }
                let _waiting = Waiting::for_datanodes();
                let content = self.blocks.read(range).await?;
                if let Some(key) = key {
                    self.recent.put(key, &content);
                }
                Ok(content)
            }
        }
    }

    /// Returns the key of a range that belongs in memory.
    fn recent_key(&self, range: &BlockRange) -> Option<PageKey> {
        if !self.keeps_reads.load(Ordering::Relaxed) {
            return None;
        }
        let state = self.state.lock();
        RecentReads::admits(range.length, state.size()?)
            .then(|| PageKey::new(range, state.birth_ns()))
    }

    /// Returns the pieces of a range and the generation of the map. Fetches missing extents from the OM.
    async fn pieces(&self, range: Range<u64>) -> Result<(Vec<Piece>, u64)> {
        self.look_up(range, MAP_WINDOW, State::pieces).await
    }

    /// Calls `read` once the map has the range. A request to the OM covers up to `window` bytes.
    async fn look_up<T>(
        &self,
        range: Range<u64>,
        window: u64,
        read: fn(&State, Range<u64>) -> Result<T>,
    ) -> Result<T> {
        if let MapLookup::Hit(found) = self.cached(&range, window, read)? {
            return Ok(found);
        }
        // Calls to the OM have large futures, which every read would otherwise allocate and move.
        Box::pin(self.fetch_map(range, window, read)).await
    }

    async fn fetch_map<T>(
        &self,
        range: Range<u64>,
        window: u64,
        read: fn(&State, Range<u64>) -> Result<T>,
    ) -> Result<T> {
        let _waiting = Waiting::for_om();
        let _guard = self.fetch_lock.lock().await;
        let mut changes = 0;
        while changes < MAX_CHANGES {
            let query = match self.cached(&range, window, read)? {
                MapLookup::Hit(found) => return Ok(found),
                MapLookup::Miss(query) => query,
            };
            let page = self.fetch_page(&query).await;
            match page.and_then(|page| self.add_page(query, page)) {
                Ok(is_added) => changes += u32::from(!is_added),
                Err(error) => self.restore_map(error)?,
            }
        }
        Err(ClientError::unavailable(
            "extent map",
            "the file keeps changing",
        ))
    }

    async fn fetch_page(&self, query: &MapQuery) -> Result<GetExtentsResponse> {
        let page = self.namespace.extents(query.request()).await;
        let found = page.as_ref().ok().and_then(|it| it.inode.as_ref());
        let is_preserved = found.is_some_and(|it| self.state.lock().is_preserved_in(it));
        if !is_preserved
            && page
                .as_ref()
                .err()
                .is_none_or(|error| error.om_status().is_some())
            && let Purpose::Download(Some(pin)) = &self.purpose
            && let Some(copy) = Box::pin(pin.map_of_copy(&self.namespace, query.request())).await
        {
            return Ok(copy);
        }
        match &self.purpose {
            Purpose::Download(Some(pin))
                if page
                    .as_ref()
                    .is_err_and(|error| error.om_status().is_some()) =>
            {
                let holder = pin.as_holder(&self.namespace);
                holder.extents(query.request()).await
            }
            _ => page,
        }
    }

    /// Looks up the range, clipped to the file size, in the cached map.
    fn cached<T>(
        &self,
        range: &Range<u64>,
        window: u64,
        read: fn(&State, Range<u64>) -> Result<T>,
    ) -> Result<MapLookup<T>> {
        let state = self.state.lock();
        let size = state.size().unwrap_or(0);
        let range = range.start.min(size)..range.end.min(size);
        if state.map.covers(&range) {
            return read(&state, range).map(MapLookup::Hit);
        }
        MapQuery::new(&state, &range, size, window).map(MapLookup::Miss)
    }

    /// Caches a page of the map. Returns false if the file has changed or the map was invalidated meanwhile.
    fn add_page(&self, query: MapQuery, response: GetExtentsResponse) -> Result<bool> {
        let mut state = self.state.lock();
        if state.generation != query.generation {
            return Ok(false);
        }
        let Some(inode) = &response.inode else {
            return Err(ClientError::protocol(
                "OM",
                "GetExtents response has no inode",
            ));
        };
        let changed = !state.is_preserved_in(inode);
        if changed && state.patches != query.patches {
            // The page may be from before the commit.
            return Ok(false);
        }
        if changed && matches!(self.purpose, Purpose::Download(_)) {
            // The download would mix two versions.
            return Err(ClientError::om(
                Status::Stale,
                "the key was modified while it was read: read it again",
            ));
        }
        if changed {
            state.inode = inode.clone();
            self.invalidate(&mut state);
        }
        state
            .map
            .add_page(query.wanted, query.requested, response)?;
        (state.previous_map, state.refresh_error) = (None, None);
        Ok(!changed)
    }

    /// Returns the file size, from the OM if it is not cached.
    async fn file_size(&self) -> Result<u64> {
        if let Some(size) = self.state.lock().size() {
            return Ok(size);
        }
        let location = location_of(&self.state.lock().inode)?.clone();
        let inode = Box::pin(self.namespace.get_attr(location)).await?;
        let mut state = self.state.lock();
        if state.size().is_none() {
            state.inode = inode;
        }
        Ok(state.size().unwrap_or(0))
    }

    /// Invalidates the map after a failed read, unless it is newer than `generation`.
    fn invalidate_locations(&self, generation: u64) {
        let mut state = self.state.lock();
        if state.generation == generation {
            let previous = Some(std::mem::take(&mut state.map)).filter(|map| !map.is_empty());
            let previous = previous.or(state.previous_map.take());
            self.invalidate(&mut state);
            state.previous_map = previous;
        }
    }

    /// Returns to the previous map if the content is gone from the OM, because its blocks stay for a grace period.
    /// Otherwise returns `error`.
    fn restore_map(&self, error: ClientError) -> Result<()> {
        let mut state = self.state.lock();
        let is_gone = error.om_status() == Some(Status::Stale);
        let Some(previous) = state.previous_map.take_if(|_| is_gone) else {
            return Err(error);
        };
        (state.map, state.refresh_error) = (previous, Some(error));
        Ok(())
    }

    fn invalidate(&self, state: &mut State) {
        state.map = ExtentMap::default();
        state.generation += 1;
        self.drop_content(state);
    }

    /// Drops all that derives from the content, except the current map.
    fn drop_content(&self, state: &mut State) {
        state.previous_map = None;
        if let Some(read_ahead) = self.read_ahead.upgrade() {
            read_ahead.lock().clear();
        }
        self.blocks.close_files();
    }
}

impl State {
    /// Returns the pieces of a cached range, and the generation of the map.
    fn pieces(&self, range: Range<u64>) -> Result<(Vec<Piece>, u64)> {
        Ok((self.map.pieces(range)?, self.generation))
    }

    fn birth_ns(&self) -> u64 {
        self.inode.row.as_ref().map_or(0, |row| row.btime_ns)
    }

    fn size(&self) -> Option<u64> {
        self.inode.row.as_ref().map(|row| row.size)
    }

    /// Whether `newer` has all bytes that this reader knows. Appends under hsync leave no stamp; other writes do.
    fn is_preserved_in(&self, newer: &Inode) -> bool {
        let rows = self.inode.row.as_ref().zip(newer.row.as_ref());
        content(&self.inode) == content(newer)
            || rows.is_some_and(|(old, new)| {
                old.hsync_client != 0
                    && old.content_stamp == new.content_stamp
                    && old.size <= new.size
            })
    }
}

/// Returns the data version and size, which identify the content.
fn content(inode: &Inode) -> Option<(u64, u64)> {
    inode.row.as_ref().map(|row| (row.data_version, row.size))
}

/// Runs `count` fetches concurrently, and returns their data in order. A single one needs no queue.
async fn concat<F>(count: usize, fetch: impl Fn(usize) -> F) -> Result<Vec<Bytes>>
where
    F: Future<Output = Result<Vec<Bytes>>>,
{
    if count == 1 {
        return fetch(0).await;
    }
    let fetches = futures::stream::iter((0..count).map(fetch));
    fetches.buffered(MAX_CONCURRENT_FETCHES).try_concat().await
}

pub(super) fn zeros(mut length: u64) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    while length > 0 {
        let now = length.min(ZEROS.len() as u64);
        pieces.push(Bytes::from_static(&ZEROS[..now as usize]));
        length -= now;
    }
    pieces
}
