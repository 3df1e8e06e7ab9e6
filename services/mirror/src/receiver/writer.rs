//! Writes entries into a fenced bucket. One call places a batch of names, and one more commits the data of its small files.
//!
//! A file that cannot be read, or exceeds a quota, is skipped: it gets no last commit, so its name keeps the last good copy.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use ozone_client::proto::{
    ByteRange, CommitRequest, DirRef, IncompleteFile, InodeKind, InodeRow, PlacedEntry,
    ReceiveRequest, ReceiveResponse, ReceivedData, StagedEntry,
};
use ozone_client::{Client, FileWriter};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Fence;
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::protection::{self, Protection};
use crate::source::{Entry, Piece, Wanted, detached};

/// A batch ends at this [`weight`], which 250 plain entries reach.
const BATCH_WEIGHT: usize = 1 << 20;
/// Batches whose data is in transit, and the files of each.
const BATCHES: usize = 4;
const FILES: usize = 8;
/// A file above this size is committed alone, and waits for one of [`LARGE_FILES`] turns.
const LARGE_FILE: u64 = 1 << 20;
const LARGE_FILES: usize = 4;
/// Data is committed after this time or these pieces, so that an interruption loses little.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);
const COMMIT_PIECES: usize = 1024;

#[derive(Clone)]
pub(super) struct Writer {
    client: Client,
    root: DirRef,
    token: u64,
    meter: Arc<Meter>,
    turns: Arc<Semaphore>,
    /// The source's object ids of the files that the target has, but cannot serve.
    damaged: Arc<HashSet<u64>>,
    /// The damaged files whose copies have the size and the times of the source.
    unmarked: Arc<HashSet<u64>>,
    skips: bool,
    torn: Torn,
    waived: Vec<Protection>,
    /// The directories that move, go, or get wider rights, in this round.
    opened: Arc<HashSet<Bytes>>,
}

/// The source's object ids of the skipped files that have received a part of a patch. A writer leaves them alone.
pub(super) type Torn = Arc<Mutex<HashSet<u64>>>;

/// A file in transit.
struct Transfer {
    path: Bytes,
    source_id: u64,
    file: IncompleteFile,
    /// The target has committed a part of it.
    has_begun: bool,
    closing: Option<PlacedEntry>,
}

/// Durable data, with the writer that keeps its blocks until the commit.
struct Written {
    transfer: Transfer,
    data: ReceivedData,
    _blocks: FileWriter,
}

impl Writer {
    /// Without `torn`, or if the OM has no drafts, the failure of any file is an error.
    pub(super) fn new(
        fence: &Fence<'_>,
        root: DirRef,
        meter: Arc<Meter>,
        torn: Option<Torn>,
    ) -> Self {
        Self {
            client: fence.bucket.client.clone(),
            root,
            token: fence.token(),
            meter,
            turns: Semaphore::new(LARGE_FILES).into(),
            damaged: Arc::default(),
            unmarked: Arc::default(),
            skips: torn.is_some(),
            torn: torn.unwrap_or_default(),
            waived: fence.bucket.waived.clone(),
            opened: Arc::default(),
        }
    }

    /// Returns a writer that sends these versions again.
    pub(super) fn repairing(self, damaged: HashSet<u64>) -> Self {
        Self {
            damaged: damaged.into(),
            ..self
        }
    }

    /// Returns a writer that closes the copies of these files if it skips them. Later rounds then see that they are outdated.
    pub(super) fn marking(self, unmarked: HashSet<u64>) -> Self {
        Self {
            unmarked: unmarked.into(),
            ..self
        }
    }

    /// Returns a writer that closes the old copies of the skipped files below these directories.
    pub(super) fn before(self, directories: &[Bytes]) -> Self {
        Self {
            opened: Arc::new(directories.iter().cloned().collect()),
            ..self
        }
    }

    /// Returns the request that must follow a skip of `entry`. The OM closes a copy whose successor has other rights.
    fn closing(&self, entry: &Entry) -> Option<PlacedEntry> {
        let path = &entry.path[..];
        let slashes = (0..path.len()).filter(|at| path[*at] == b'/');
        let mut ends = slashes.flat_map(|at| [at, at + 1]).chain([0]);
        let closes = self.unmarked.contains(&entry.row.object_id)
            || ends.any(|end| self.opened.contains(&path[..end]));
        let mut placed = (closes || self.root.is_object_store()).then(|| self.placed(entry))?;
        placed.is_skipped = true;
        if closes {
            placed.row.as_mut()?.mode = 0;
        }
        Some(placed)
    }

    fn replaces(&self, entry: &Entry) -> bool {
        !entry.has_base && entry.row.kind() == InodeKind::File
    }

    async fn call(&self, request: ReceiveRequest) -> Result<ReceiveResponse> {
        let request = ReceiveRequest {
            root: Some(self.root),
            token: self.token,
            ..request
        };
        Ok(self.client.objects().receive(request).await?)
    }

    /// Stages the entries in order.
    pub(super) async fn stage(&self, entries: Vec<StagedEntry>) -> Result<()> {
        self.call_for(entries, |it| &it.path, |it| &mut it.staged)
            .await
    }

    /// Gives existing entries their attributes.
    pub(super) async fn open(&self, mut directories: Vec<PlacedEntry>) -> Result<()> {
        for row in directories.iter_mut().flat_map(|it| &mut it.row) {
            protection::strip(row, &self.waived);
        }
        let mut directories = directories.into_iter().peekable();
        while directories.peek().is_some() {
            let (mut request, mut total) = (ReceiveRequest::default(), 0);
            while let Some(entry) = directories.next_if(|_| total < BATCH_WEIGHT) {
                total += entry.row.as_ref().map_or(0, |it| weight(&entry.path, it));
                request.placed.push(entry);
            }
            self.call(request).await?;
        }
        Ok(())
    }

    /// Sends small items in order, in batches in one `field` of the request.
    pub(super) async fn call_for<T>(
        &self,
        items: Vec<T>,
        path: fn(&T) -> &Bytes,
        field: fn(&mut ReceiveRequest) -> &mut Vec<T>,
    ) -> Result<()> {
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            let (mut request, mut total) = (ReceiveRequest::default(), 0);
            while let Some(item) = items.next_if(|_| total < BATCH_WEIGHT) {
                total += weight(path(&item), &InodeRow::default());
                field(&mut request).push(item);
            }
            self.call(request).await?;
        }
        Ok(())
    }

    /// Writes the entries, of which parents must come first.
    pub(super) async fn send(&self, entries: BoxStream<'_, Result<Entry>>) -> Result<()> {
        let (mut entries, mut transfers, mut linked) =
            (entries.fuse(), JoinSet::new(), HashSet::new());
        // The further names of drafts, in batches. The last data of a draft gives it only one.
        let mut links = Vec::new();
        loop {
            let (mut batch, mut total) = (Vec::new(), 0);
            while total < BATCH_WEIGHT
                && let Some(entry) = entries.try_next().await?
            {
                total += weight(&entry.path, &entry.row);
                batch.push(entry);
            }
            if batch.is_empty() {
                break;
            }
            let mut files = self.place(batch).await?;
            let mut further = Vec::new();
            files.retain(|(entry, _)| {
                let is_first = entry.row.nlink <= 1 || linked.insert(entry.row.object_id);
                if !is_first && self.replaces(entry) {
                    further.push(self.placed(entry));
                }
                is_first
            });
            if !further.is_empty() {
                links.push(detached(&ReceiveRequest {
                    placed: further,
                    ..Default::default()
                })?);
            }
            transfers.spawn(self.clone().fill(files));
            if transfers.len() == BATCHES
                && let Some(ended) = transfers.join_next().await
            {
                ended??;
            }
        }
        while let Some(ended) = transfers.join_next().await {
            ended??;
        }
        for request in links {
            self.call(request).await?;
        }
        Ok(())
    }

    /// Like [`send`](Self::send), and then removes all entries that are still staged.
    pub(super) async fn write(&self, entries: BoxStream<'_, Result<Entry>>) -> Result<()> {
        self.send(entries).await?;
        self.sweep().await
    }

    /// Removes all entries that are still staged.
    pub(super) async fn sweep(&self) -> Result<()> {
        while !self
            .call(ReceiveRequest {
                sweeps: true,
                ..Default::default()
            })
            .await?
            .is_swept
        {}
        Ok(())
    }

    fn placed(&self, entry: &Entry) -> PlacedEntry {
        PlacedEntry {
            path: entry.path.clone(),
            row: Some(entry.row.clone()),
            keeps_content: entry.keeps_content,
            replaces: self.replaces(entry),
            is_skipped: false,
            repairs: self.damaged.contains(&entry.row.object_id),
        }
    }

    /// Returns the files that need data.
    async fn place(&self, batch: Vec<Entry>) -> Result<Vec<(Entry, IncompleteFile)>> {
        if batch.iter().any(|it| it.row.foreign_id().is_some()) {
            // An older layout would give them other ids.
            self.client
                .objects()
                .check_finalized("imported versions")
                .await?;
        }
        let placed = Vec::from_iter(batch.iter().map(|entry| self.placed(entry)));
        let reply = self
            .call(ReceiveRequest {
                placed,
                ..Default::default()
            })
            .await?;
        self.meter
            .count_entries(batch.iter().filter(|it| !it.path.is_empty()).count() as u64);
        let mut files: HashMap<_, _> = reply
            .incomplete
            .into_iter()
            .map(|it| (it.index, it))
            .collect();
        Ok((0..)
            .zip(batch)
            .filter_map(|(index, entry)| Some((entry, files.remove(&index)?)))
            .collect())
    }

    async fn fill(self, files: Vec<(Entry, IncompleteFile)>) -> Result<()> {
        let transfers = Vec::from_iter(
            files
                .into_iter()
                .map(|(entry, file)| self.transfer(entry, file).boxed()),
        );
        let mut transfers = stream::iter(transfers).buffer_unordered(FILES);
        let (mut ready, mut pieces, mut since) = (Vec::new(), 0, Instant::now());
        while let Some(written) = transfers.try_next().await? {
            if let Some(commit) = written.as_ref().and_then(|it| it.data.commit.as_ref()) {
                pieces += commit.extents.len() + commit.holes.len();
            }
            ready.extend(written);
            if pieces >= COMMIT_PIECES || since.elapsed() >= COMMIT_INTERVAL {
                self.commit_all(std::mem::take(&mut ready)).await?;
                (pieces, since) = (0, Instant::now());
            }
        }
        self.commit_all(ready).await
    }

    async fn commit(&self, data: Vec<ReceivedData>) -> Result<()> {
        if !data.is_empty() {
            self.call(ReceiveRequest {
                data,
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn commit_all(&self, written: Vec<Written>) -> Result<()> {
        let data = written.iter().map(|it| it.data.clone()).collect();
        match self.commit(data).await {
            Err(error) if self.skips && error.concerns_one_file() => {}
            outcome => return outcome,
        }
        // The OM has refused the whole batch, of which some files may fit.
        for Written {
            transfer,
            data,
            _blocks,
        } in written
        {
            if let Err(error) = self.commit(vec![data]).await {
                self.skip(transfer, error).await?;
            }
        }
        Ok(())
    }

    /// Returns `error` unless the round can continue without the file.
    async fn skip(&self, transfer: Transfer, error: MirrorError) -> Result<()> {
        if !self.skips || !error.concerns_one_file() {
            return Err(error);
        }
        if !matches!(error, MirrorError::Postponed) {
            self.meter.skip(&transfer.path, error);
        }
        self.open(Vec::from_iter(transfer.closing)).await?;
        if !transfer.has_begun {
            return Ok(());
        }
        if transfer.file.receipt.is_some_and(|it| it.is_new) {
            // The other files need the quota that the draft has taken.
            let commit = CommitRequest {
                r#ref: transfer.file.r#ref,
                session: self.client.session().await?.id(),
                holes: vec![ByteRange {
                    offset: 0,
                    length: u64::MAX,
                }],
                ..Default::default()
            };
            self.commit(vec![ReceivedData {
                commit: Some(commit),
                ..Default::default()
            }])
            .await?;
        } else if !self.root.is_object_store() {
            self.torn.lock().insert(transfer.source_id);
        }
        Ok(())
    }

    /// Stores or skips the content of a file. Leaves the last commit of a small one to the caller.
    async fn transfer(&self, entry: Entry, file: IncompleteFile) -> Result<Option<Written>> {
        if self.torn.lock().contains(&entry.row.object_id) {
            self.meter
                .skip(&entry.path, "it has failed before the rollback");
            let closing = Vec::from_iter(self.closing(&entry));
            self.open(closing).await?;
            return Ok(None);
        }
        let is_large = entry.row.size > LARGE_FILE;
        let _turn = if is_large {
            self.turns.acquire().await.ok()
        } else {
            None
        };
        let mut transfer = Transfer {
            path: entry.path.clone(),
            source_id: entry.row.object_id,
            closing: self.closing(&entry),
            has_begun: file.receipt.is_some_and(|it| it.offset > 0),
            file,
        };
        let written = match self.store(entry, &mut transfer).await {
            Ok((data, _blocks)) => Written {
                transfer,
                data,
                _blocks,
            },
            Err(error) => return self.skip(transfer, error).await.map(|()| None),
        };
        match is_large {
            true => self.commit_all(vec![written]).await.map(|()| None),
            false => Ok(Some(written)),
        }
    }

    /// Returns the last commit of the file.
    async fn store(
        &self,
        entry: Entry,
        transfer: &mut Transfer,
    ) -> Result<(ReceivedData, FileWriter)> {
        let (file, replaces) = (transfer.file.clone(), self.replaces(&entry));
        let (session, receipt) = (
            self.client.session().await?,
            file.receipt.unwrap_or_default(),
        );
        let mut blocks =
            self.client
                .data()
                .waiting_writer(self.root, &session, None, file.encrypts);
        let mut commit = CommitRequest {
            r#ref: file.r#ref,
            session: session.id(),
            size: receipt.offset,
            ..Default::default()
        };
        let mut content = (entry.content)(Wanted {
            offset: receipt.offset,
            has_base: !receipt.is_new,
        });
        let (mut pieces, mut since) = (0, Instant::now());
        while let Some(piece) = content.try_next().await? {
            if pieces >= COMMIT_PIECES || (pieces > 0 && since.elapsed() >= COMMIT_INTERVAL) {
                let (extents, holes) = (blocks.flush().await?, std::mem::take(&mut commit.holes));
                let part = ReceivedData {
                    commit: Some(CommitRequest {
                        extents,
                        holes,
                        ..commit.clone()
                    }),
                    ..Default::default()
                };
                self.commit(vec![part]).await?;
                transfer.has_begun = true;
                blocks.committed();
                (pieces, since) = (0, Instant::now());
            }
            pieces += 1;
            match piece {
                Piece::Hole(hole) => {
                    // A resumed round must see that the patch has begun. Only the hole that clears a whole file precedes its data.
                    if hole.end <= entry.row.size {
                        commit.size = hole.end;
                    }
                    commit.holes.push(ByteRange {
                        offset: hole.start,
                        length: hole.end - hole.start,
                    });
                }
                Piece::Data(offset, data) => {
                    self.meter.pass(data.len()).await;
                    commit.size = offset + data.len() as u64;
                    blocks.write(offset, data).await?;
                }
            }
        }
        commit.extents = blocks.flush().await?;
        let data = ReceivedData {
            commit: Some(commit),
            row: Some(entry.row),
            path: if replaces { entry.path } else { Bytes::new() },
        };
        Ok((data, blocks))
    }
}

/// Estimates the bytes of an entry in a request. The directories on its path count too, because the OM limits lookups.
fn weight(path: &[u8], row: &InodeRow) -> usize {
    let xattrs = row.xattrs.iter().map(|it| it.name.len() + it.value.len());
    let pairs = row
        .metadata
        .iter()
        .chain(&row.tags)
        .map(|it| it.key.len() + it.value().len());
    let acls = row.acls.iter().map(|it| it.name.len());
    let digests = row.checksum.iter().map(|it| it.part_digests.len());
    let names = path.split(|byte| *byte == b'/').map(<[u8]>::len);
    4000 + xattrs
        .chain(pairs)
        .chain(acls)
        .chain(digests)
        .chain(names)
        .map(|bytes| bytes + 100)
        .sum::<usize>()
}
