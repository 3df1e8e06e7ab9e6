//! The index: a log-structured merge tree whose pages are in packs. Memory holds only a cache of pages.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::future::ready;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use ozone_client::proto::{InodeKind, InodeRow};
use parking_lot::Mutex;
use prost::Message;
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;

use super::connection::Store;
use super::format::{Blob, Key, Page, Record, Run, Skipped, Tree};
use super::packs::{self, Kind, Packer};
use crate::error::{MirrorError, Result};

const PAGE_BYTES: usize = 32 << 10;
const CACHED_PAGES: usize = 512;
const READ_AHEAD_PAGES: usize = 8;

/// Records in the order of their keys.
pub(super) type Records = BoxStream<'static, Result<Record>>;
/// Records that no run has yet.
pub(super) type Updates = BTreeMap<Bytes, Option<Bytes>>;

/// Clones share the cache.
#[derive(Clone)]
pub(super) struct Index {
    pub(super) store: Arc<Store>,
    /// By checksum.
    cache: Arc<Mutex<HashMap<Bytes, Arc<OnceCell<Page>>>>>,
    /// If set, all copies of each page are read. It collects the errors of the damaged ones.
    flaws: Option<Arc<Mutex<HashSet<String>>>>,
}

impl Index {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            cache: Arc::default(),
            flaws: None,
        }
    }

    /// Returns an index that checks both copies of the pages that it reads.
    pub(super) fn checking(store: Arc<Store>) -> Self {
        Self {
            flaws: Some(Arc::default()),
            ..Self::new(store)
        }
    }

    /// Returns the errors of the damaged copies so far.
    pub(super) fn flaws(&self) -> HashSet<String> {
        self.flaws
            .as_ref()
            .map(|it| it.lock().clone())
            .unwrap_or_default()
    }

    pub(super) async fn get<M: Message + Default>(
        &self,
        runs: &[Run],
        key: Key<'_>,
    ) -> Result<Option<M>> {
        let key = key.encode();
        let end = Bytes::from([&key[..], &[0]].concat());
        let found = self.scan(runs, key..end).try_next().await?;
        Ok(found.map(|it| it.parse()).transpose()?)
    }

    /// Returns the ids of the files that are marked as [`Skipped`].
    pub(super) async fn skipped(&self, tree: &Tree) -> Result<HashSet<u64>> {
        let mut records = self.scan(&tree.runs, Key::Skipped(0).encode()..Key::all().end);
        let mut files = HashSet::new();
        while tree.has_skips
            && let Some(record) = records.try_next().await?
        {
            if let Some(Key::Skipped(file)) = Key::decode(&record.key) {
                files.insert(file);
            }
        }
        Ok(files)
    }

    /// Returns the row to which the chunks of a file in a complete tree belong.
    pub(super) async fn stored_row(&self, tree: &Tree, file: u64) -> Result<Option<InodeRow>> {
        if let Some(skipped) = self.get::<Skipped>(&tree.runs, Key::Skipped(file)).await? {
            return Ok(skipped.good);
        }
        let links = Key::Link(file, 0, b"").up_to(Key::Version(file));
        let link = self.scan(&tree.runs, links).try_next().await?;
        let Some(Key::Link(_, dir, name)) = link.as_ref().and_then(|it| Key::decode(&it.key))
        else {
            return Ok(None);
        };
        self.get(&tree.runs, Key::Entry(dir, name)).await
    }

    /// Returns the mark that keeps the copy of a file in a complete tree. It gets a place only if that copy has `path`.
    pub(super) async fn mark(
        &self,
        tree: &Tree,
        file: u64,
        path: Option<&[u8]>,
    ) -> Result<Skipped> {
        if let Some(mark) = self.get::<Skipped>(&tree.runs, Key::Skipped(file)).await? {
            return Ok(mark);
        }
        let good = self.stored_row(tree, file).await?;
        let place = match path {
            Some(path) if good.is_some() => self.place(&tree.runs, path, file).await?,
            _ => None,
        };
        Ok(Skipped { good, place })
    }

    /// Returns a digest of `path`, and of the rights of the directories or markers above it. `None` unless `file` has that path.
    pub(super) async fn place(
        &self,
        runs: &[Run],
        path: &[u8],
        file: u64,
    ) -> Result<Option<Bytes>> {
        let Some(root) = self.get::<InodeRow>(runs, Key::Entry(0, b"")).await? else {
            return Ok(None);
        };
        let (mut dir, mut start, mut hash) = (root.object_id, 0, Sha256::new());
        hash.update(rights_of(root));
        for (at, byte) in path.iter().enumerate() {
            if *byte != b'/' {
                continue;
            }
            let (name, marker) = (&path[start..at], &path[start..=at]);
            let guard = match self.get::<InodeRow>(runs, Key::Entry(dir, name)).await? {
                Some(row) if row.kind() == InodeKind::Directory => {
                    (dir, start) = (row.object_id, at + 1);
                    Some(row)
                }
                _ => self.get::<InodeRow>(runs, Key::Entry(dir, marker)).await?,
            };
            hash.update(rights_of(guard.unwrap_or_default()));
        }
        hash.update(path);
        let key = Key::Entry(dir, &path[start..]);
        let found = self.get::<InodeRow>(runs, key).await?;
        let digest = Bytes::copy_from_slice(&hash.finalize());
        Ok(found
            .is_some_and(|it| it.object_id == file)
            .then_some(digest))
    }

    async fn read_page(self, blob: Blob) -> Result<Page> {
        let mut intact = None;
        if let (Some(flaws), Some(twin)) = (&self.flaws, blob.twin) {
            for pack in [blob.pack, twin] {
                match packs::read_copy(&self.store, &blob, pack).await {
                    Err(MirrorError::Damaged(flaw)) => {
                        flaws.lock().insert(flaw);
                    }
                    data => intact = Some(data?),
                }
            }
        }
        Ok(Page::decode(match intact {
            Some(data) => data,
            None => packs::read(&self.store, &blob).await?,
        })?)
    }

    /// Returns the current records in a range.
    pub(super) fn scan(&self, runs: &[Run], keys: Range<Bytes>) -> Records {
        let scans = runs.iter().map(|run| self.scan_run(run, &keys));
        merge(scans.collect())
            .try_filter(|it| ready(it.value.is_some()))
            .boxed()
    }

    /// Adds a run. It absorbs those of a similar size, so their number stays logarithmic.
    pub(super) async fn update(
        &self,
        runs: &mut Vec<Run>,
        updates: Updates,
        packer: &mut Packer,
    ) -> Result<()> {
        let updates = Vec::from_iter(
            updates
                .into_iter()
                .map(|(key, value)| Record { key, value }),
        );
        let mut bytes = updates.iter().map(Record::encoded_len).sum::<usize>() as u64;
        let mut inputs = vec![stream::iter(updates).map(Ok).boxed()];
        while let Some(run) = runs.pop_if(|it| it.bytes <= 2 * bytes) {
            bytes += run.bytes;
            inputs.insert(0, self.scan_run(&run, &Key::all()));
        }
        let (mut records, mut writer) = (merge(inputs), RunWriter::default());
        while let Some(record) = records.try_next().await? {
            if record.value.is_some() || !runs.is_empty() {
                writer.add(record, packer).await?;
            }
        }
        runs.extend(writer.finish(packer).await?);
        Ok(())
    }

    fn scan_run(&self, run: &Run, keys: &Range<Bytes>) -> Records {
        let mut records: Records = stream::iter([Ok(Record::new(Bytes::new(), &run.root))]).boxed();
        for level in (0..run.height).rev() {
            let (index, keys) = (self.clone(), keys.clone());
            let pages = records
                .map_ok(move |parent| index.clone().select(parent, keys.clone(), level == 0));
            records = pages.try_buffered(READ_AHEAD_PAGES).try_flatten().boxed();
        }
        records
    }

    /// Returns the records of the page below `parent` that have or lead to the keys.
    async fn select(self, parent: Record, keys: Range<Bytes>, is_leaf: bool) -> Result<Records> {
        let blob: Blob = parent.parse()?;
        let slot = {
            let mut cache = self.cache.lock();
            if cache.len() > CACHED_PAGES {
                cache.clear();
            }
            cache.entry(blob.sha256.clone()).or_default().clone()
        };
        if !slot.initialized() {
            // Other scans wait for this page, so it must arrive even while this scan is not polled.
            let slot = slot.clone();
            let read = self.read_page(blob);
            tokio::spawn(async move { slot.get_or_try_init(|| read).await.map(|_| ()) }).await??;
        }
        let records = slot.get().map_or(&[][..], |page| &page.records);
        let records = &records[..records.partition_point(|it| it.key < keys.end)];
        let first = match is_leaf {
            true => records.partition_point(|it| it.key < keys.start),
            false => records
                .partition_point(|it| it.key <= keys.start)
                .saturating_sub(1),
        };
        Ok(stream::iter(records[first..].to_vec()).map(Ok).boxed())
    }
}

/// Encodes the attributes by which a directory or a marker protects its entries.
fn rights_of(row: InodeRow) -> Vec<u8> {
    let rights = InodeRow {
        object_id: row.object_id,
        mode: row.mode,
        uid: row.uid,
        gid: row.gid,
        acls: row.acls,
        xattrs: row.xattrs,
        kept: row.kept,
        ..Default::default()
    };
    rights.encode_length_delimited_to_vec()
}

/// Of records with the same key, that of the last input wins.
fn merge(mut inputs: Vec<Records>) -> Records {
    let merged = async move {
        let firsts = Vec::from_iter(inputs.iter_mut().map(TryStreamExt::try_next));
        let heads = try_join_all(firsts).await?;
        Ok(stream::try_unfold(Merge { inputs, heads }, Merge::step))
    };
    merged.try_flatten_stream().boxed()
}

struct Merge {
    inputs: Vec<Records>,
    /// The next record of each input.
    heads: Vec<Option<Record>>,
}

impl Merge {
    async fn step(mut self) -> Result<Option<(Record, Self)>> {
        let Some(least) = self
            .heads
            .iter()
            .rev()
            .flatten()
            .min_by_key(|it| &it.key)
            .cloned()
        else {
            return Ok(None);
        };
        for (head, input) in self.heads.iter_mut().zip(&mut self.inputs) {
            if head.as_ref().is_some_and(|it| it.key == least.key) {
                *head = input.try_next().await?;
            }
        }
        Ok(Some((least, self)))
    }
}

/// Builds a run from ascending records.
#[derive(Default)]
pub(super) struct RunWriter {
    /// The unfinished page of each level with its size, from the lowest.
    levels: Vec<(Page, usize)>,
    bytes: u64,
}

impl RunWriter {
    pub(super) async fn add(&mut self, record: Record, packer: &mut Packer) -> Result<()> {
        self.push(0, record);
        let mut level = 0;
        while self.levels[level].1 >= PAGE_BYTES && self.levels[level].0.records.len() > 1 {
            self.end_page(level, packer).await?;
            level += 1;
        }
        Ok(())
    }

    /// Returns `None` without records.
    pub(super) async fn finish(mut self, packer: &mut Packer) -> Result<Option<Run>> {
        let (height, mut root) = (self.levels.len(), None);
        for level in 0..height {
            root = self.end_page(level, packer).await?;
        }
        Ok(root.map(|root| Run {
            root,
            height: height as u32,
            bytes: self.bytes,
        }))
    }

    fn push(&mut self, level: usize, record: Record) {
        if level == self.levels.len() {
            self.levels.push(Default::default());
        }
        let (page, bytes) = &mut self.levels[level];
        *bytes += record.encoded_len();
        page.records.push(record);
    }

    async fn end_page(&mut self, level: usize, packer: &mut Packer) -> Result<Option<Blob>> {
        let (page, _) = take(&mut self.levels[level]);
        let Some(first) = page.records.first() else {
            return Ok(None);
        };
        let blob = packer.add(Kind::Page, page.encode_to_vec().into()).await?;
        self.bytes += u64::from(blob.length);
        self.push(
            level + 1,
            Record::new(Bytes::copy_from_slice(&first.key), &blob),
        );
        Ok(Some(blob))
    }
}
