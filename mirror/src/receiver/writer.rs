//! Writes entries into a fenced bucket. One call places a batch of names, and one more commits the data of its small files.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use ozone_client::proto::{
    ByteRange, CommitRequest, DirRef, IncompleteFile, InodeRow, PlacedEntry, ReceiveRequest,
    ReceiveResponse, ReceivedData, StagedEntry,
};
use ozone_client::{Client, FileWriter};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::error::Result;
use crate::meter::Meter;
use crate::source::{Entry, Piece, Wanted};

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
}

/// Durable data, with the writer that keeps its blocks until the commit.
type Written = (ReceivedData, FileWriter);

impl Writer {
    pub(super) fn new(client: Client, root: DirRef, token: u64, meter: Arc<Meter>) -> Self {
        Self {
            client,
            root,
            token,
            meter,
            turns: Semaphore::new(LARGE_FILES).into(),
        }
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
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let (mut staged, mut total) = (Vec::new(), 0);
            while let Some(entry) = entries.next_if(|_| total < BATCH_WEIGHT) {
                total += weight(&entry.path, &InodeRow::default());
                staged.push(entry);
            }
            self.call(ReceiveRequest {
                staged,
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    /// Writes the entries, of which parents must come first. Then removes all that are still staged.
    pub(super) async fn write(&self, entries: BoxStream<'_, Result<Entry>>) -> Result<()> {
        let (mut entries, mut transfers, mut linked) =
            (entries.fuse(), JoinSet::new(), HashSet::new());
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
            files.retain(|(entry, _)| entry.row.nlink <= 1 || linked.insert(entry.row.object_id));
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

    /// Returns the files that need data.
    async fn place(&self, batch: Vec<Entry>) -> Result<Vec<(Entry, IncompleteFile)>> {
        let placed = Vec::from_iter(batch.iter().map(|entry| PlacedEntry {
            path: entry.path.clone(),
            row: Some(entry.row.clone()),
            keeps_content: entry.keeps_content,
        }));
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
            if let Some(commit) = written.as_ref().and_then(|(data, _)| data.commit.as_ref()) {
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

    async fn commit_all(&self, written: Vec<Written>) -> Result<()> {
        let (data, _writers): (Vec<_>, Vec<_>) = written.into_iter().unzip();
        if !data.is_empty() {
            self.call(ReceiveRequest {
                data,
                ..Default::default()
            })
            .await?;
        }
        Ok(())
    }

    /// Stores the content of a file. Leaves the last commit of a small one to the caller.
    async fn transfer(&self, entry: Entry, file: IncompleteFile) -> Result<Option<Written>> {
        let is_large = entry.row.size > LARGE_FILE;
        let _turn = if is_large {
            self.turns.acquire().await.ok()
        } else {
            None
        };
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
                    row: None,
                };
                self.call(ReceiveRequest {
                    data: vec![part],
                    ..Default::default()
                })
                .await?;
                blocks.committed();
                (pieces, since) = (0, Instant::now());
            }
            pieces += 1;
            match piece {
                Piece::Hole(hole) => commit.holes.push(ByteRange {
                    offset: hole.start,
                    length: hole.end - hole.start,
                }),
                Piece::Data(offset, data) => {
                    self.meter.pass(data.len()).await;
                    commit.size = offset + data.len() as u64;
                    blocks.write(offset, data).await?;
                }
            }
        }
        commit.extents = blocks.flush().await?;
        let written = (
            ReceivedData {
                commit: Some(commit),
                row: Some(entry.row),
            },
            blocks,
        );
        match is_large {
            true => self.commit_all(vec![written]).await.map(|()| None),
            false => Ok(Some(written)),
        }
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
