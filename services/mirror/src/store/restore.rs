//! Copies a complete round from a store into a bucket.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use ozone_client::acl;
use ozone_client::proto::{InodeKind, InodeRow, MirrorRound};
use ozone_client::wire::version;

use super::connection::Store;
use super::format::{CHUNK_BYTES, Chunk, Key, Record, Run, Skipped, Tree};
use super::head::Head;
use super::index::{Index, Records};
use super::packs;
use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::protection::{Carrier, Protection, Protections};
use crate::receiver::{Origin, Receiver};
use crate::source::{Content, Entry, Piece, make_noncurrent};
use crate::target::Target;

const READ_AHEAD_CHUNKS: usize = 8;

/// Without the name of a round, continues an interrupted restore, or else takes the last round.
pub(crate) async fn restore(
    url: &str,
    name: Option<&str>,
    to: &Bucket,
    meter: &Arc<Meter>,
) -> Result<MirrorRound> {
    let Head {
        store, manifest, ..
    } = Head::read(Store::connect(url).await?).await?;
    let Some(last) = manifest.complete else {
        return Err(store.refusal("has no complete round of a mirror: check the address, or copy ordinary objects with `ozone mirror import`"));
    };
    let mut trees = manifest.earlier;
    trees.push(last);
    trees.retain(|it| name.is_none_or(|name| it.round.snapshot == name));
    if trees.is_empty() {
        return Err(store.refusal("has no such round: `ozone mirror status` lists them"));
    }
    let latest = Protections::of_settings(manifest.bucket.settings.clone());
    let origin = Origin {
        protections: trees
            .last()
            .and_then(|it| it.protections.clone())
            .unwrap_or_default(),
        identity: format!("store/{}", manifest.mirror),
        name: store.url.clone(),
        template: manifest.bucket,
    };
    let mut receiver = Receiver::inspect(to, origin).await?;
    if let Some(begun) = receiver.pending() {
        trees.retain(|it| it.round.source_id == begun.source_id);
    }
    let Some(tree) = trees.pop() else {
        return Err(store.refusal(format!(
            "cannot complete {to}, which has a part of another round: name a new bucket, and delete this one after \
             `ozone mirror failover --force`"
        )));
    };
    receiver.carrier = Carrier::new(tree.protections.clone().unwrap_or(latest));
    meter.announce(tree.live_bytes);
    let mut walk = Walk::new(store, &tree, meter).await?;
    walk.has_versions &= !to.waived.contains(&Protection::Versions);
    let entries = stream::try_unfold(walk, Walk::step).boxed();
    receiver.copy(tree.round.clone(), entries, meter).await?;
    Ok(tree.round)
}

/// Returns the entries of a tree, with the last good copies of skipped files. Names those that it cannot list.
pub(super) async fn entries(
    store: Arc<Store>,
    tree: &Tree,
    meter: &Arc<Meter>,
) -> Result<BoxStream<'static, Result<Entry>>> {
    let walk = Walk::new(store, tree, meter).await?;
    Ok(stream::try_unfold(walk, Walk::step).boxed())
}

/// Visits the entries depth first.
struct Walk {
    /// An older copy becomes a noncurrent version, and does not stand in for its successor.
    has_versions: bool,
    skipped: HashSet<u64>,
    meter: Arc<Meter>,
    index: Index,
    runs: Arc<[Run]>,
    /// The path and the remaining entries of each directory above the next entry.
    open: Vec<(Bytes, Records)>,
}

impl Walk {
    async fn new(store: Arc<Store>, tree: &Tree, meter: &Arc<Meter>) -> Result<Self> {
        let index = Index::new(store);
        let mut walk = Self {
            has_versions: tree.round.has_versions,
            skipped: index.skipped(tree).await?,
            meter: meter.clone(),
            index,
            runs: tree.runs.clone().into(),
            open: Vec::new(),
        };
        walk.enter(Bytes::new(), 0);
        Ok(walk)
    }

    fn enter(&mut self, path: Bytes, dir: u64) {
        let keys = Key::Entry(dir, b"").up_to(Key::Entry(dir.saturating_add(1), b""));
        self.open.push((path, self.index.scan(&self.runs, keys)));
    }

    async fn step(mut self) -> Result<Option<(Entry, Self)>> {
        while let Some((parent, entries)) = self.open.last_mut() {
            let next = match entries.try_next().await {
                Err(MirrorError::Damaged(reason)) => {
                    self.meter.skip(&[&parent[..], b"/*"].concat(), reason);
                    None
                }
                next => next?,
            };
            let Some(record) = next else {
                self.open.pop();
                continue;
            };
            let Some(Key::Entry(dir, name)) = Key::decode(&record.key) else {
                return Err(self.index.store.damage("its index has an invalid key"));
            };
            let path = Bytes::from(if parent.is_empty() {
                name.to_vec()
            } else {
                [&parent[..], name].join(&b'/')
            });
            let mut row: InodeRow = record.parse()?;
            if self.skipped.contains(&row.object_id) {
                let mark = self
                    .index
                    .get::<Skipped>(&self.runs, Key::Skipped(row.object_id))
                    .await?;
                let Skipped { good, place } = mark.unwrap_or_default();
                let Some(good) = good else {
                    self.meter
                        .name(&path, "is missing: the mirror has skipped it");
                    continue;
                };
                if (good.object_id, good.data_version, good.size)
                    != (row.object_id, row.data_version, row.size)
                {
                    if row.noncurrent_key().is_some() {
                        self.meter
                            .name(&path, "is missing: the mirror has skipped it");
                        continue;
                    }
                    if self.has_versions && row.object_version.is_some() && !path.ends_with(b"/") {
                        self.meter
                            .name(&path, "has only older versions: the mirror has skipped it");
                        let address =
                            version::address(&String::from_utf8_lossy(name), good.version_id());
                        let key = Key::Entry(dir, address.as_bytes());
                        let listed = self.index.get::<InodeRow>(&self.runs, key).await?;
                        if listed.is_some_and(|it| !self.skipped.contains(&it.object_id)) {
                            continue;
                        }
                        row = older_copy(good, &row, true);
                        make_noncurrent(&mut row, &path);
                    } else {
                        self.meter
                            .name(&path, "is an older copy: the mirror has skipped it");
                        let now = self.index.place(&self.runs, &path, row.object_id).await?;
                        // The mark knows only one name of a file.
                        let stays = place.is_some() && place == now && row.nlink <= 1;
                        row = older_copy(good, &row, !stays);
                    }
                }
            }
            if row.kind() == InodeKind::Directory {
                self.enter(path.clone(), row.object_id);
            }
            return Ok(Some((
                Entry {
                    path,
                    content: self.content(&row),
                    row,
                    keeps_content: false,
                    has_base: false,
                },
                self,
            )));
        }
        Ok(None)
    }

    fn content(&self, row: &InodeRow) -> Content {
        let (index, runs, file) = (self.index.clone(), self.runs.clone(), row.object_id);
        // The chunks of an emptied file stay until they are collected.
        let end = Key::Chunk(file, row.size.div_ceil(CHUNK_BYTES));
        Box::new(move |wanted| {
            let chunks = index.scan(
                &runs,
                Key::Chunk(file, wanted.offset / CHUNK_BYTES).up_to(end),
            );
            let reads = chunks.map_ok(move |chunk| pieces(index.store.clone(), chunk));
            reads.try_buffered(READ_AHEAD_CHUNKS).try_flatten().boxed()
        })
    }
}

/// Returns `good` as it stands in for `row`. As in a bucket, a move or a change of the rights closes it to all but its owner.
fn older_copy(mut good: InodeRow, row: &InodeRow, has_moved: bool) -> InodeRow {
    if has_moved || !good.has_rights_of(row) {
        good.set_closed(true);
        good.mode &= if good.uid == row.uid { 0o700 } else { 0 };
        good.acls.clear();
        good.xattrs.retain(|it| it.name != acl::ACCESS);
    }
    InodeRow {
        object_id: row.object_id,
        origin_id: good.public_id(),
        nlink: row.nlink,
        ..good
    }
}

async fn pieces(store: Arc<Store>, record: Record) -> Result<BoxStream<'static, Result<Piece>>> {
    let chunk: Chunk = record.parse()?;
    let mut data = packs::read(&store, &chunk.data).await?;
    let pieces =
        chunk
            .ranges
            .into_iter()
            .map(move |range| match range.length <= data.len() as u64 {
                true => Ok(Piece::Data(
                    range.offset,
                    data.split_to(range.length as usize),
                )),
                false => Err(store.damage("a chunk is shorter than its ranges")),
            });
    Ok(stream::iter(pieces).boxed())
}
