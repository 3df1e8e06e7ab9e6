//! Turns the changes of one round into chunks and records of the index.

mod reuse;
mod skips;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Display;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use ozone_client::objects::ChangedRange;
use ozone_client::proto::{
    ByteRange, DirRef, EntryChange, InodeKind, InodeRef, InodeRow, TreeEntry,
};
use prost::Message;

use super::REQUESTS;
use super::format::{CHUNK_BYTES, Chunk, Key, Record, Tree, Version};
use super::head::Head;
use super::index::{Index, Updates};
use super::packs::{Kind, Packer};
use crate::bucket::hold_of;
use crate::error::{MirrorError, Result};
use crate::protection::Protections;
use crate::source::{Entry, Piece, Round, Wanted, inode_of, is_successor, read, read_failure};

/// Between these limits, an interruption loses a tenth of the time that the round has taken.
const CHECKPOINT_INTERVAL: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(30);
const MAX_UPDATE_BYTES: usize = 16 << 20;
/// The approximate bytes that a name takes in the index, besides its text and its row.
const ENTRY_OVERHEAD: usize = 100;
const ALL_CHUNKS: Range<u64> = 0..u64::MAX;

pub(super) fn plain_text_refusal(what: impl Display) -> MirrorError {
    MirrorError::Refused(format!(
        "{what} is encrypted, but the store would get plain text: accept that with --decrypt, or mirror to a cluster"
    ))
}

pub(super) struct Sender<'a> {
    head: &'a mut Head,
    packer: &'a mut Packer,
    round: &'a Round<'a>,
    decrypts: bool,
    index: Index,
    /// The last complete round. In a resynchronisation, only its chunks are of use.
    base: Tree,
    tree: Tree,
    updates: Updates,
    update_bytes: usize,
    /// An earlier attempt may have sent files of the current page.
    repeats_page: bool,
    /// The files that `base` marks as skipped, so that their chunks are no base.
    stale: HashSet<u64>,
    /// The files that `tree` marks as skipped.
    marked: HashSet<u64>,
    /// The files that this attempt has skipped, and whether they have a good copy.
    failed: HashMap<u64, bool>,
    began: Instant,
    checkpoint_due: Instant,
}

/// A file that is not empty.
struct File {
    id: u64,
    entry: TreeEntry,
    version: Version,
    is_linked: bool,
    stored: Option<Version>,
    /// The file that it has replaced, and whose blocks it may share: a restore and an edit of an object make such files.
    predecessor: Option<InodeRef>,
    /// The id of the entry that had its name.
    replaced: Option<u64>,
}

impl File {
    fn of(change: &EntryChange) -> Option<Self> {
        let entry = change.new.as_ref()?;
        let row = entry.row.as_ref().filter(|it| has_content(it))?;
        let is_replaced = |old: &InodeRow| has_content(old) && is_successor(old, row);
        let replaced = change
            .old
            .as_ref()
            .filter(|it| it.row.as_ref().is_some_and(is_replaced));
        let version = Version {
            data_version: row.data_version,
            size: row.size,
            next_chunk: None,
        };
        Some(Self {
            id: row.object_id,
            is_linked: row.nlink > 1,
            version,
            stored: None,
            replaced: change
                .old
                .as_ref()
                .and_then(|it| Some(it.row.as_ref()?.object_id)),
            predecessor: replaced.and_then(|it| it.r#ref.clone()),
            entry: entry.clone(),
        })
    }

    /// Returns the stored version if it is this one, or a part of it.
    fn begun(&self) -> Option<Version> {
        self.stored.filter(|it| {
            (it.data_version, it.size) == (self.version.data_version, self.version.size)
        })
    }
}

impl<'a> Sender<'a> {
    pub(super) fn new(
        head: &'a mut Head,
        packer: &'a mut Packer,
        round: &'a Round<'a>,
        decrypts: bool,
        protections: &Protections,
    ) -> Self {
        let (base, record) = (
            head.manifest
                .complete
                .clone()
                .filter(|it| !it.is_broken)
                .unwrap_or_default(),
            round.record(),
        );
        let pending = head
            .manifest
            .pending
            .clone()
            .filter(|it| it.round.source_id == record.source_id);
        Self {
            index: Index::new(head.store.clone()),
            repeats_page: pending.is_some(),
            stale: HashSet::new(),
            marked: HashSet::new(),
            failed: HashMap::new(),
            tree: pending.unwrap_or_else(|| Tree {
                round: record,
                is_whole: round.base.is_none(),
                protections: Some(protections.clone()),
                ..round
                    .base
                    .as_ref()
                    .map(|_| base.clone())
                    .unwrap_or_default()
            }),
            updates: Updates::new(),
            update_bytes: 0,
            began: Instant::now(),
            checkpoint_due: Instant::now() + CHECKPOINT_INTERVAL.start,
            head,
            packer,
            round,
            decrypts,
            base,
        }
    }

    /// Returns the complete tree, whose packs are stored.
    pub(super) async fn send(mut self) -> Result<Tree> {
        // First, because the cursor of a checkpoint cannot express the end of the changes.
        self.retry_skipped().await?;
        let mut pages = self
            .round
            .changes_from(self.tree.cursor.clone(), self.tree.omitted);
        while let Some((page, omitted)) = pages.try_next().await? {
            self.checkpoint_if_due().await?;
            self.send_content(&page.changes).await?;
            // No checkpoint separates these steps, so each name counts once.
            page.changes
                .into_iter()
                .for_each(|change| self.record_name(change));
            (self.tree.cursor, self.tree.omitted, self.repeats_page) = (page.next, omitted, false);
        }
        self.flush().await?;
        let mut round = self.round.record();
        round.skipped = self.marked.len() as u64;
        Ok(Tree {
            round,
            has_skips: !self.marked.is_empty(),
            ..self.tree
        })
    }

    fn record_name(
        &mut self,
        EntryChange {
            parent_id,
            name,
            old,
            new,
        }: EntryChange,
    ) {
        if let Some(dir) = new.as_ref().and_then(|it| it.r#ref.as_ref()?.dir) {
            self.tree.snapshot_index = dir.snapshot;
        }
        let [old, new] = [old, new].map(|side| side.and_then(|it| it.row));
        if old == new {
            return;
        }
        let weight = |row: &InodeRow| {
            row.allocated / u64::from(row.nlink.max(1))
                + (row.encoded_len() + name.len() + ENTRY_OVERHEAD) as u64 * Kind::Page.copies()
        };
        let live_bytes = self.tree.live_bytes + new.as_ref().map_or(0, weight);
        self.tree.live_bytes = live_bytes.saturating_sub(old.as_ref().map_or(0, weight));
        for (row, value) in [(&old, None), (&new, Some(Bytes::new()))] {
            if let Some(file) = row.as_ref().filter(|it| has_content(it)) {
                self.update(Record {
                    key: Key::Link(file.object_id, parent_id, &name).encode(),
                    value,
                });
            }
        }
        match new {
            Some(_) => self.round.meter.count_entries(u64::from(parent_id != 0)),
            None => self.round.meter.count_removed(1),
        }
        self.update(Record {
            key: Key::Entry(parent_id, &name).encode(),
            value: new.map(|it| it.encode_to_vec().into()),
        });
    }

    async fn send_content(&mut self, changes: &[EntryChange]) -> Result<()> {
        let mut small = Vec::new();
        for file in self.unsent_files(changes).await? {
            self.tree.highest_file = self.tree.highest_file.max(file.id);
            match self.failed.get(&file.id) {
                Some(true) => {}
                // It may have replaced another file under this name.
                Some(false) => self.keep_good_copy(&file).await?,
                None if file.version.size <= CHUNK_BYTES => small.push(file),
                None => {
                    if let Err(error) = self.send_large(&file).await {
                        self.skip(&file, error).await?;
                    }
                }
            }
        }
        let entries = small.iter().map(|it| (it.entry.clone(), None)).collect();
        let mut entries = self.round.entries(entries).into_iter();
        for files in small.chunks(REQUESTS) {
            let read_all =
                |entry: Entry| (entry.content)(Wanted::default()).try_collect::<Vec<_>>();
            let reads = Vec::from_iter(entries.by_ref().take(files.len()).map(read_all));
            for (file, pieces) in files.iter().zip(join_all(reads).await) {
                let pieces = match pieces {
                    Ok(pieces) => pieces,
                    Err(error) => {
                        self.skip(file, error).await?;
                        continue;
                    }
                };
                self.remove_chunks(file, ALL_CHUNKS).await?;
                self.add_chunk(file, 0, pieces).await?;
                self.record_version(file, None).await?;
            }
        }
        Ok(())
    }

    async fn unsent_files(&self, changes: &[EntryChange]) -> Result<Vec<File>> {
        let (mut seen, mut lookups) = (HashSet::new(), Vec::new());
        for (change, entry) in changes.iter().filter_map(|it| Some((it, it.new.as_ref()?))) {
            if !self.decrypts && entry.row.as_ref().is_some_and(|it| it.encryption.is_some()) {
                // Otherwise the next attempt would resume this snapshot, even after the file is deleted.
                self.round
                    .source
                    .discard(&self.tree.round, &hold_of(&self.head.manifest.mirror))
                    .await?;
                return Err(plain_text_refusal(format!(
                    "{}/{}",
                    self.round.source,
                    String::from_utf8_lossy(&entry.path)
                )));
            }
            let file = File::of(change).filter(|it| seen.insert(it.id));
            lookups.extend(file.map(|it| self.look_up(it).boxed()));
        }
        let lookups = stream::iter(lookups).buffered(REQUESTS).boxed();
        let mut files: Vec<File> = lookups.try_collect().await?;
        files.retain(|file| file.begun().is_none_or(|it| it.next_chunk.is_some()));
        Ok(files)
    }

    /// Adds the version that the index has.
    async fn look_up(&self, mut file: File) -> Result<File> {
        let keys = Key::Version(file.id).up_to(Key::Chunk(file.id, 0));
        let may_be_stored = file.id <= self.base.highest_file
            || file.is_linked
            || self.repeats_page
            || self.marked.contains(&file.id);
        let value = match self.updates.get(&keys.start) {
            None if may_be_stored => self
                .index
                .scan(&self.tree.runs, keys)
                .try_next()
                .await?
                .and_then(|it| it.value),
            updated => updated.cloned().flatten(),
        };
        file.stored = value.map(Version::decode).transpose()?;
        if self.round.base.is_none() {
            file.replaced = self.stored_namesake(&file).await?;
        }
        Ok(file)
    }

    async fn send_large(&mut self, file: &File) -> Result<()> {
        let (client, new) = (
            &self.round.source.client,
            file.entry.r#ref.clone().unwrap_or_default(),
        );
        let base = self.base_of(file, &new).await?;
        let base = base
            .filter(|it| !self.marked.contains(&file.id) && !self.stale.contains(&it.object_id));
        let changed = match &base {
            Some(base) => self.changed_chunks(file, base, &new).await?,
            None => vec![ALL_CHUNKS],
        };
        let resumed = file.begun().and_then(|it| it.next_chunk);
        // A move of blocks may have made an earlier attempt remove chunks that now count as unchanged.
        let predecessor = base
            .map(|it| it.object_id)
            .filter(|id| *id != file.id || resumed.is_some() || self.repeats_page);
        if resumed.is_none() {
            for numbers in predecessor.map_or(&changed[..], |_| &[ALL_CHUNKS]) {
                self.remove_chunks(file, numbers.clone()).await?;
            }
        }
        // Also in a resumed file, which an older build may have begun to send whole.
        if let Some(predecessor) = predecessor {
            self.inherit_chunks(file, predecessor, &changed).await?;
        }
        let mut chunks = BTreeMap::<u64, Vec<_>>::new();
        let map = client.objects().changed_ranges(None, &new).await;
        for ChangedRange { range, is_hole } in map.map_err(read_failure)? {
            for number in chunks_of(&range) {
                if !is_hole && Some(number) >= resumed && contains(&changed, number) {
                    let range = range.start.max(number * CHUNK_BYTES)
                        ..range.end.min((number + 1) * CHUNK_BYTES);
                    self.round.meter.announce(range.end - range.start);
                    chunks
                        .entry(number)
                        .or_default()
                        .push(ChangedRange { range, is_hole });
                }
            }
        }
        let reader = Arc::new(client.data().reader(inode_of(&file.entry)));
        for (number, ranges) in chunks {
            let mut pieces = Vec::new();
            for range in ranges {
                pieces.push(read(reader.clone(), range).await?);
            }
            self.add_chunk(file, number, pieces).await?;
            self.record_version(file, Some(number + 1)).await?;
        }
        self.record_version(file, None).await
    }

    /// Returns the file as the last round has it, under any name, or else its predecessor.
    async fn base_of(&self, file: &File, new: &InodeRef) -> Result<Option<InodeRef>> {
        if self.round.base.is_none() {
            return Ok(None);
        }
        let links = Key::Link(file.id, 0, b"").up_to(Key::Version(file.id));
        let link = self.index.scan(&self.base.runs, links).try_next().await?;
        let Some(Key::Link(object_id, parent_id, name)) =
            link.as_ref().and_then(|it| Key::decode(&it.key))
        else {
            return Ok(file.predecessor.clone());
        };
        let dir = new.dir.map(|it| DirRef {
            parent_id,
            snapshot: self.base.snapshot_index,
            ..it
        });
        Ok(Some(InodeRef {
            dir,
            name: Bytes::copy_from_slice(name),
            object_id,
        }))
    }

    /// Returns the ascending numbers of the chunks that differ.
    async fn changed_chunks(
        &self,
        file: &File,
        old: &InodeRef,
        new: &InodeRef,
    ) -> Result<Vec<Range<u64>>> {
        let ranges = self
            .round
            .source
            .client
            .objects()
            .changed_ranges(Some(old), new)
            .await
            .map_err(read_failure)?;
        // The last chunk shows a truncation.
        let tail = file.version.size / CHUNK_BYTES..ALL_CHUNKS.end;
        Ok(ranges
            .iter()
            .map(|it| chunks_of(&it.range))
            .chain([tail])
            .collect())
    }

    /// Gives the file the stored chunks of its predecessor that have not `changed`.
    async fn inherit_chunks(
        &mut self,
        file: &File,
        predecessor: u64,
        changed: &[Range<u64>],
    ) -> Result<()> {
        let keys = Key::Chunk(predecessor, ALL_CHUNKS.start)
            .up_to(Key::Chunk(predecessor, ALL_CHUNKS.end));
        let mut chunks = self.index.scan(&self.base.runs, keys);
        while let Some(Record { key, value }) = chunks.try_next().await? {
            if let Some(Key::Chunk(_, number)) = Key::decode(&key)
                && !contains(changed, number)
            {
                let key = Key::Chunk(file.id, number).encode();
                self.update(Record { key, value });
                self.checkpoint_if_full().await?;
            }
        }
        Ok(())
    }

    async fn remove_chunks(&mut self, file: &File, numbers: Range<u64>) -> Result<()> {
        match file.stored {
            Some(_) => self.remove_stored_chunks(file, numbers).await,
            None => Ok(()),
        }
    }

    async fn remove_stored_chunks(&mut self, file: &File, numbers: Range<u64>) -> Result<()> {
        let keys = Key::Chunk(file.id, numbers.start).up_to(Key::Chunk(file.id, numbers.end));
        let mut chunks = self.index.scan(&self.tree.runs, keys);
        while let Some(chunk) = chunks.try_next().await? {
            self.update(Record {
                key: Bytes::copy_from_slice(&chunk.key),
                value: None,
            });
            self.checkpoint_if_full().await?;
        }
        Ok(())
    }

    async fn add_chunk(&mut self, file: &File, number: u64, pieces: Vec<Piece>) -> Result<()> {
        let (mut ranges, mut joined) = (Vec::new(), Vec::new());
        for piece in pieces {
            if let Piece::Data(offset, data) = piece {
                ranges.push(ByteRange {
                    offset,
                    length: data.len() as u64,
                });
                joined.extend_from_slice(&data);
            }
        }
        if !joined.is_empty() {
            let data = self.store_chunk(file, number, joined.into()).await?;
            self.update(Record::new(
                Key::Chunk(file.id, number).encode(),
                &Chunk { ranges, data },
            ));
        }
        Ok(())
    }

    async fn record_version(&mut self, file: &File, next_chunk: Option<u64>) -> Result<()> {
        if next_chunk.is_none() {
            self.unmark(file.id);
        }
        self.update(Record::new(
            Key::Version(file.id).encode(),
            &Version {
                next_chunk,
                ..file.version
            },
        ));
        self.checkpoint_if_due().await
    }

    fn update(&mut self, record: Record) {
        self.update_bytes += record.encoded_len();
        self.updates.insert(record.key, record.value);
    }

    async fn checkpoint_if_due(&mut self) -> Result<()> {
        match Instant::now() >= self.checkpoint_due {
            true => self.checkpoint().await,
            false => self.checkpoint_if_full().await,
        }
    }

    /// Only bounds the memory. That suffices for loops over the index, which send no content that an interruption could lose.
    async fn checkpoint_if_full(&mut self) -> Result<()> {
        if self.update_bytes >= MAX_UPDATE_BYTES {
            self.checkpoint().await?;
        }
        Ok(())
    }

    async fn checkpoint(&mut self) -> Result<()> {
        self.flush().await?;
        self.head.manifest.pending = Some(self.tree.clone());
        self.head.write().await?;
        let interval =
            (self.began.elapsed() / 10).clamp(CHECKPOINT_INTERVAL.start, CHECKPOINT_INTERVAL.end);
        self.checkpoint_due = Instant::now() + interval;
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.update_bytes = 0;
        self.index
            .update(&mut self.tree.runs, take(&mut self.updates), self.packer)
            .await?;
        self.head.record(self.packer).await
    }
}

fn chunks_of(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / CHUNK_BYTES..bytes.end.div_ceil(CHUNK_BYTES)
}

/// `ranges` ascend.
fn contains(ranges: &[Range<u64>], number: u64) -> bool {
    let nearest = ranges.get(ranges.partition_point(|it| it.end <= number));
    nearest.is_some_and(|it| it.contains(&number))
}

fn has_content(row: &InodeRow) -> bool {
    row.kind() == InodeKind::File && row.size > 0
}
