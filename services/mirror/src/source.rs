//! Reads one round from the source: its changed entries, and their content.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared, join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use ozone_client::objects::ChangedRange;
use ozone_client::proto::{
    EntryChange, Inode, InodeKind, InodeRef, InodeRow, ListChangesRequest, ListChangesResponse,
    MirrorRound, ObjectVersion, TreeEntry,
};
use ozone_client::{Client, ClientError, FileReader};
use prost::Message;

use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::meter::Meter;

/// Files of up to this many bytes are read whole, and [`GROUP`] at a time.
const SMALL_FILE: u64 = 64 << 10;
const GROUP: usize = 100;
/// Bytes of one read of a larger file.
const STEP: u64 = 1 << 20;

/// A name with its inode.
pub(crate) struct Entry {
    /// Starts below the root, whose own path is empty.
    pub(crate) path: Bytes,
    pub(crate) row: InodeRow,
    /// The target has this content already, if it has the inode.
    pub(crate) keeps_content: bool,
    /// The target has the file as the previous round has sent it. Otherwise the file replaces any other whole.
    pub(crate) has_base: bool,
    pub(crate) content: Content,
}

/// Opens the content of a file. Its pieces ascend, and those of a new file need not cover holes.
pub(crate) type Content = Box<dyn FnOnce(Wanted) -> BoxStream<'static, Result<Piece>> + Send>;

/// The part of a file that the target lacks.
#[derive(Clone, Copy, Default)]
pub(crate) struct Wanted {
    /// Earlier bytes are needless, but harmless.
    pub(crate) offset: u64,
    /// The target has older content.
    pub(crate) has_base: bool,
}

pub(crate) enum Piece {
    Data(u64, Bytes),
    Hole(Range<u64>),
}

/// A file as the previous round has sent it.
#[derive(Clone)]
pub(crate) struct Base {
    file: InodeRef,
    /// The id at the source, even if `file` is at the target.
    object_id: u64,
    data_version: u64,
    size: u64,
}

impl Base {
    pub(crate) fn of(entry: &TreeEntry) -> Option<Self> {
        let (mut file, row) = (entry.r#ref.clone()?, entry.row.as_ref()?);
        // A slice would keep the whole page in memory.
        file.name = Bytes::copy_from_slice(&file.name);
        Some(Self {
            file,
            object_id: row.object_id,
            data_version: row.data_version,
            size: row.size,
        })
    }

    fn has_content_of(&self, row: &InodeRow) -> bool {
        (self.object_id, self.data_version, self.size)
            == (row.object_id, row.data_version, row.size)
    }
}

/// The difference between two snapshots of the source, or without `base` all of one.
pub(crate) struct Round<'a> {
    pub(crate) source: &'a Bucket,
    pub(crate) base: Option<MirrorRound>,
    pub(crate) meter: Arc<Meter>,
    next: MirrorRound,
    omitted: AtomicU64,
    /// The object ids of the entries that the target does not have as `base` has them.
    stale: HashSet<u64>,
    /// The names of stale entries that have not changed since `base`.
    retried: Vec<EntryChange>,
    /// In a resynchronisation, the target's cluster, which has the old files, and all changes.
    compared: Option<(Client, Vec<EntryChange>)>,
}

impl<'a> Round<'a> {
    pub(crate) fn new(
        source: &'a Bucket,
        base: Option<MirrorRound>,
        next: MirrorRound,
        meter: Arc<Meter>,
    ) -> Self {
        Self {
            source,
            base,
            meter,
            next,
            omitted: AtomicU64::new(0),
            stale: HashSet::new(),
            retried: Vec::new(),
            compared: None,
        }
    }

    /// Returns the round that sends all of the same snapshot.
    pub(crate) fn whole(&self) -> Self {
        Self::new(self.source, None, self.next.clone(), self.meter.clone())
    }

    /// Returns the round that has these changes since the snapshot `base` of `target`. It needs a whole pass of this one.
    pub(crate) fn with_changes(
        &self,
        target: &Bucket,
        base: MirrorRound,
        changes: Vec<EntryChange>,
        stale: HashSet<u64>,
    ) -> Self {
        Self {
            stale,
            base: Some(base),
            omitted: self.record().omitted.into(),
            compared: Some((target.client.clone(), changes)),
            ..self.whole()
        }
    }

    /// Returns the same round, which sends these files whole if they have changed.
    pub(crate) fn with_stale(&self, stale: HashSet<u64>) -> Self {
        Self {
            base: self.base.clone(),
            stale,
            ..self.whole()
        }
    }

    /// Adds the unchanged stale entries to the [`changes`](Self::changes), as new ones.
    pub(crate) async fn retry_stale(&mut self) -> Result<()> {
        let mut retried = self.names_of(&self.stale).await?;
        if !retried.is_empty() {
            let changed = self.changes_of(&self.stale).await?;
            let changed: HashSet<_> = changed
                .into_iter()
                .map(|it| (it.parent_id, it.name))
                .collect();
            retried.retain(|it| !changed.contains(&(it.parent_id, it.name.clone())));
        }
        self.retried = retried;
        Ok(())
    }

    pub(crate) fn is_stale(&self, object_id: u64) -> bool {
        self.stale.contains(&object_id)
    }

    /// Searches the whole new snapshot for the names of these object ids.
    pub(crate) async fn names_of(&self, ids: &HashSet<u64>) -> Result<Vec<EntryChange>> {
        self.whole().changes_of(ids).await
    }

    async fn changes_of(&self, ids: &HashSet<u64>) -> Result<Vec<EntryChange>> {
        let (mut pages, mut found) = (self.changes(), Vec::new());
        while !ids.is_empty()
            && let Some(page) = pages.try_next().await?
        {
            for change in page {
                if row_of(change.new.as_ref()).is_some_and(|it| ids.contains(&it.object_id)) {
                    found.push(detached(&change)?);
                }
            }
        }
        Ok(found)
    }

    /// Its count of omitted files is valid after a whole pass of [`changes`](Self::changes).
    pub(crate) fn record(&self) -> MirrorRound {
        MirrorRound {
            omitted: self.omitted.load(Ordering::Relaxed),
            ..self.next.clone()
        }
    }

    /// Returns the pages of changes, as if both snapshots lacked the files that only a customer's key can read.
    pub(crate) fn changes(&self) -> BoxStream<'_, Result<Vec<EntryChange>>> {
        if let Some((_, changes)) = &self.compared {
            return stream::iter(changes.chunks(GROUP))
                .map(|page| Ok(page.to_vec()))
                .boxed();
        }
        let omitted = self.base.as_ref().map_or(0, |it| it.omitted.cast_signed());
        let retried = Vec::from_iter(self.retried.chunks(GROUP).map(|it| Ok(it.to_vec())));
        self.changes_from(Bytes::new(), omitted)
            .map_ok(|(page, _)| page.changes)
            .chain(stream::iter(retried))
            .boxed()
    }

    /// Continues after a page, with the count of omitted files that came with it.
    pub(crate) fn changes_from(
        &self,
        cursor: Bytes,
        omitted: i64,
    ) -> BoxStream<'_, Result<(ListChangesResponse, i64)>> {
        let pages = stream::try_unfold(
            (Some(cursor), omitted),
            move |(cursor, mut omitted)| async move {
                let Some(cursor) = cursor else {
                    self.omitted
                        .store(omitted.max(0).cast_unsigned(), Ordering::Relaxed);
                    return Result::Ok(None);
                };
                let mut page = self.page(cursor).await?;
                for change in &mut page.changes {
                    omitted += i64::from(omit(&mut change.new)) - i64::from(omit(&mut change.old));
                }
                page.changes
                    .retain(|it| it.old.is_some() || it.new.is_some());
                let next = Some(page.next.clone()).filter(|it| !it.is_empty());
                Ok(Some(((page, omitted), (next, omitted))))
            },
        );
        pages.boxed()
    }

    async fn page(&self, cursor: Bytes) -> Result<ListChangesResponse> {
        let (source, base, next) = (self.source, self.base.as_ref(), &self.next);
        let request = ListChangesRequest {
            volume: source.volume.clone(),
            bucket: source.name.clone(),
            from: base.map(|it| it.snapshot.clone()).unwrap_or_default(),
            to: next.snapshot.clone(),
            cursor,
            limit: 0,
            versions: next.has_versions,
            adds_versions: next.has_versions && base.is_some_and(|it| !it.has_versions),
            adds_locks: next.has_locks && base.is_some_and(|it| !it.has_locks),
        };
        Ok(source.client.objects().list_changes_with(request).await?)
    }

    /// Returns the entries that `select` takes from the changes.
    pub(crate) fn selected<'s>(
        &'s self,
        select: impl Fn(EntryChange) -> Option<(TreeEntry, Option<Base>)> + Send + 's,
    ) -> BoxStream<'s, Result<Entry>> {
        let pages = self.changes().map_ok(move |page| {
            let entries = self.entries(page.into_iter().filter_map(&select).collect());
            stream::iter(entries).map(Result::Ok)
        });
        pages.try_flatten().boxed()
    }

    /// Adds the means to read each entry. Nothing is read yet.
    pub(crate) fn entries(&self, mut found: Vec<(TreeEntry, Option<Base>)>) -> Vec<Entry> {
        for (_, base) in &mut found {
            base.take_if(|it| self.is_stale(it.object_id));
        }
        let mut entries = Vec::with_capacity(found.len());
        for group in found.chunks(GROUP) {
            let small = group
                .iter()
                .filter(|it| is_read_whole(it))
                .map(|(entry, _)| inode_of(entry));
            let whole = read_whole(self.source.client.clone(), small.collect())
                .boxed()
                .shared();
            let mut positions = 0..;
            for item @ (entry, base) in group {
                let row = entry.row.clone().unwrap_or_default();
                let position = if is_read_whole(item) {
                    positions.next()
                } else {
                    None
                };
                let file = File {
                    client: self.source.client.clone(),
                    meter: self.meter.clone(),
                    inode: inode_of(entry),
                    base: base.as_ref().map(|it| it.file.clone()),
                    target: self.compared.as_ref().map(|it| it.0.clone()),
                    whole: position.map(|at| (whole.clone(), at)),
                };
                entries.push(Entry {
                    path: entry.path.clone(),
                    has_base: base.is_some(),
                    keeps_content: base.as_ref().is_some_and(|it| it.has_content_of(&row)),
                    row,
                    content: Box::new(move |wanted| file.open(wanted).try_flatten_stream().boxed()),
                });
            }
        }
        entries
    }
}

fn omit(side: &mut Option<TreeEntry>) -> bool {
    let is_unreadable = |row: &InodeRow| row.encryption.as_ref().is_some_and(|it| it.is_customer());
    side.take_if(|it| it.row.as_ref().is_some_and(is_unreadable))
        .is_some()
}

/// Whether `new` has replaced `old` by an overwrite or a restore, so that equal extents mean equal content.
pub(crate) fn is_successor(old: &InodeRow, new: &InodeRow) -> bool {
    new.first_object_id == old.first_id() && old.encryption == new.encryption
}

/// Turns the row of the object `key` into that of a noncurrent version.
pub(crate) fn make_noncurrent(row: &mut InodeRow, key: &Bytes) {
    let null = ObjectVersion {
        time_ms: row.version_time_ms(),
        is_null: true,
        ..Default::default()
    };
    let version = row.object_version.get_or_insert_with(|| Box::new(null));
    version.key.clone_from(key);
}

/// Returns a copy that does not keep the page of the original in memory.
pub(crate) fn detached<M: Message + Default>(message: &M) -> Result<M> {
    Ok(M::decode(&message.encode_to_vec()[..])?)
}

pub(crate) fn row_of(entry: Option<&TreeEntry>) -> Option<&InodeRow> {
    entry?.row.as_ref()
}

pub(crate) fn inode_of(entry: &TreeEntry) -> Inode {
    Inode {
        r#ref: entry.r#ref.clone(),
        row: entry.row.clone(),
        ..Default::default()
    }
}

fn is_read_whole((entry, base): &(TreeEntry, Option<Base>)) -> bool {
    entry.row.as_ref().is_some_and(|row| {
        row.kind() == InodeKind::File
            && (1..=SMALL_FILE).contains(&row.size)
            && row.allocated == row.size
            && !base.as_ref().is_some_and(|it| it.has_content_of(row))
    })
}

type Contents = Arc<[Option<Bytes>]>;

/// A file without a result is read alone, which also reports its error.
async fn read_whole(client: Client, files: Vec<Inode>) -> Contents {
    let readers = client.data().readers(files).await.unwrap_or_default();
    let are_found: Vec<_> = readers.iter().map(Option::is_some).collect();
    let readers: Vec<_> = readers.into_iter().flatten().collect();
    let mut contents = join_all(client.data().read_files(&readers))
        .await
        .into_iter();
    are_found
        .into_iter()
        .map(|is_found| if is_found { contents.next()? } else { None })
        .collect()
}

struct File {
    client: Client,
    meter: Arc<Meter>,
    inode: Inode,
    base: Option<InodeRef>,
    /// Set if `base` is in this cluster, where its extents mean nothing to the source.
    target: Option<Client>,
    /// The read of the file's group, and its position there.
    whole: Option<(Shared<BoxFuture<'static, Contents>>, usize)>,
}

impl File {
    async fn open(self, wanted: Wanted) -> Result<BoxStream<'static, Result<Piece>>> {
        if let Some((group, at)) = self.whole
            && let Some(Some(data)) = group.await.get(at).cloned()
        {
            self.meter.announce(data.len() as u64);
            return Ok(stream::iter([Ok(Piece::Data(0, data))]).boxed());
        }
        let (base, file) = (
            self.base.filter(|_| wanted.has_base),
            self.inode.r#ref.clone().unwrap_or_default(),
        );
        let copy = self.target.zip(base.clone()).map(|(client, file)| {
            client.data().reader(Inode {
                r#ref: Some(file),
                ..Default::default()
            })
        });
        let base = base.filter(|_| copy.is_none());
        let mut ranges = self
            .client
            .objects()
            .changed_ranges(base.as_ref(), &file)
            .await
            .map_err(read_failure)?;
        if copy.is_some() {
            ranges = with_holes(ranges, self.inode.row.as_ref().map_or(0, |it| it.size));
        } else if wanted.has_base && base.is_none() {
            ranges.insert(
                0,
                ChangedRange {
                    range: 0..u64::MAX,
                    is_hole: true,
                },
            );
        }
        ranges.retain_mut(|it| {
            it.range.start = it.range.start.max(wanted.offset);
            !it.range.is_empty()
        });
        let data = ranges.iter().filter(|it| !it.is_hole);
        self.meter
            .announce(data.map(|it| it.range.end - it.range.start).sum());
        let reader = Arc::new(self.client.data().reader(self.inode));
        let steps = stream::iter(ranges.into_iter().flat_map(steps));
        let pieces = steps.then(move |step| read(reader.clone(), step)).boxed();
        Ok(stream::try_unfold((pieces, copy), next_missing).boxed())
    }
}

/// The remaining pieces of a file, and a reader of the target's copy until it fails.
type Patch = (BoxStream<'static, Result<Piece>>, Option<FileReader>);

/// Passes over the data that the copy has already.
async fn next_missing((mut pieces, mut copy): Patch) -> Result<Option<(Piece, Patch)>> {
    while let Some(piece) = pieces.try_next().await? {
        if let (Piece::Data(offset, data), Some(reader)) = (&piece, &copy) {
            let found = reader.read(*offset, data.len()).await;
            match found {
                Ok(found) if found == *data => continue,
                Ok(_) => {}
                Err(_) => copy = None,
            }
        }
        return Ok(Some((piece, (pieces, copy))));
    }
    Ok(None)
}

/// Fills the gaps between the data of a file. Some of the holes are empty.
fn with_holes(data: Vec<ChangedRange>, size: u64) -> Vec<ChangedRange> {
    let hole = |range| ChangedRange {
        range,
        is_hole: true,
    };
    let (mut all, mut at) = (Vec::new(), 0);
    for next in data {
        all.push(hole(at..next.range.start));
        at = next.range.end;
        all.push(next);
    }
    all.push(hole(at..size));
    all
}

pub(crate) fn steps(
    ChangedRange { range, is_hole }: ChangedRange,
) -> impl Iterator<Item = ChangedRange> {
    let (step, end) = (if is_hole { u64::MAX } else { STEP }, range.end);
    range.step_by(step as usize).map(move |at| ChangedRange {
        range: at..end.min(at.saturating_add(step)),
        is_hole,
    })
}

pub(crate) async fn read(
    reader: Arc<FileReader>,
    ChangedRange { range, is_hole }: ChangedRange,
) -> Result<Piece> {
    if is_hole {
        return Ok(Piece::Hole(range));
    }
    let length = (range.end - range.start) as usize;
    let data = reader
        .read(range.start, length)
        .await
        .map_err(read_failure)?;
    if data.len() != length {
        let reason = format!("a file of the snapshot ends before byte {}", range.end);
        return Err(MirrorError::Unreadable(ClientError::Input { reason }));
    }
    Ok(Piece::Data(range.start, data))
}

/// Separates the failures that concern only the file that was read.
///
/// The client reports dead and silent datanodes as `Unavailable`. Only the OM causes a `Timeout`, which concerns all files.
/// `Protocol` covers damaged inline data, and a block that is shorter than its extent.
pub(crate) fn read_failure(error: ClientError) -> MirrorError {
    match error {
        ClientError::Lost { .. }
        | ClientError::Unavailable { .. }
        | ClientError::Protocol { .. }
        | ClientError::Datanode { .. } => MirrorError::Unreadable(error),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_inline_data_skips_a_file_but_a_silent_om_fails_the_round() {
        let damaged = ClientError::Protocol {
            from: "OM".into(),
            what: "checksum mismatch in inline data".into(),
        };
        assert!(read_failure(damaged).concerns_one_file());
        let silent = ClientError::Timeout {
            what: "OM".into(),
            after_ms: 1,
            reason: String::new(),
        };
        assert!(!read_failure(silent).concerns_one_file());
    }
}
