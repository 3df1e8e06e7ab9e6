//! Garbage collection: rewrites the index, empties sparse packs, and deletes them once no round needs them.

use std::collections::{BTreeMap, HashSet};
use std::future::ready;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use ozone_common::report;

use super::connection::Store;
use super::format::{Blob, Chunk, Collection, Key, Manifest, Record, Run, Tree};
use super::head::Head;
use super::index::{Index, Records, RunWriter};
use super::packs::{self, Kind, Packer};
use crate::bucket::number_of;
use crate::error::{MirrorError, Result};
use crate::meter::Meter;

/// The packs may weigh twice the live bytes, and this much more.
const SLACK_BYTES: u64 = 4 << 20;
/// A pack with a smaller share of live chunks is emptied.
const MIN_LIVE_PERCENT: u64 = 75;
const BATCH_RECORDS: usize = 3000;
const READ_AHEAD_PACKS: usize = 4;

pub(super) fn is_due(manifest: &Manifest, tree: &Tree) -> bool {
    manifest.needs_collection
        || manifest.stored_bytes.saturating_sub(SLACK_BYTES) / 2 > tree.live_bytes
}

/// `tree` is the last complete round, and none is pending. Returns the files with damaged chunks, which stay in their packs.
pub(super) async fn collect(
    head: &mut Head,
    mut tree: Tree,
    packer: &mut Packer,
    meter: &Meter,
) -> Result<HashSet<u64>> {
    let (store, index) = (head.store.clone(), Index::new(head.store.clone()));
    let (live, first_pack) = (live_bytes(&index, &tree.runs).await?, packer.next_pack());
    let mut sparse = packs::list(&store, 0..first_pack).await?;
    let listed = sparse.values().sum::<u64>();
    sparse.retain(|pack, weight| live.get(pack).unwrap_or(&0) * 100 < *weight * MIN_LIVE_PERCENT);

    let (mut writer, mut damaged) = (RunWriter::default(), HashSet::new());
    let mut batches = live_records(&index, &tree.runs).try_chunks(BATCH_RECORDS);
    while let Some(batch) = batches.try_next().await.map_err(|it| it.1)? {
        let moved = move_chunks(&store, &batch, &sparse, packer, meter).await?;
        for mut record in batch {
            if let Some(chunk) = chunk_of(&record)?
                && sparse.contains_key(&chunk.data.pack)
            {
                if let Some(data) = moved.get(&(chunk.data.pack, chunk.data.offset)).cloned() {
                    record = Record::new(record.key, &Chunk { data, ..chunk });
                } else if let Some(Key::Chunk(file, _)) = Key::decode(&record.key) {
                    damaged.insert(file);
                }
            }
            writer.add(record, packer).await?;
        }
    }
    tree.runs = Vec::from_iter(writer.finish(packer).await?);
    tree.live_bytes = live
        .into_values()
        .chain(tree.runs.iter().map(|it| it.bytes * Kind::Page.copies()))
        .sum();
    let collection = Collection {
        round: number_of(&tree.round),
        first_pack,
        runs: tree.runs.clone(),
    };
    head.manifest.collections.insert(0, collection);
    head.manifest.complete = Some(tree);
    head.manifest.needs_collection = false;
    head.manifest.stored_bytes = listed - sparse.values().sum::<u64>();
    head.record(packer).await?;
    head.write().await?;
    Ok(damaged)
}

/// Deletes the garbage that no round needs. The manifest must be stored: a writer that takes over then refers only to its
/// packs, and to higher numbers.
pub(super) async fn sweep(head: &mut Head) -> Result<()> {
    if let Some(at) = head.manifest.sweepable() {
        let collection = &head.manifest.collections[at];
        let live = match live_bytes(&Index::new(head.store.clone()), &collection.runs).await {
            Err(MirrorError::Damaged(_)) => {
                // The garbage of the next collection includes this.
                head.manifest.collections.truncate(at);
                head.manifest.needs_collection = true;
                return Ok(());
            }
            live => live?,
        };
        let mut garbage = packs::list(&head.store, 0..collection.first_pack).await?;
        garbage.retain(|pack, _| !live.contains_key(pack));
        head.manifest.pack_bytes = head
            .manifest
            .pack_bytes
            .saturating_sub(garbage.values().sum());
        packs::delete(&head.store, garbage.into_keys().collect()).await?;
        head.manifest.collections.truncate(at);
    }
    Ok(())
}

/// Returns the bytes of live chunks by their pack.
async fn live_bytes(index: &Index, runs: &[Run]) -> Result<BTreeMap<u64, u64>> {
    let (mut records, mut live) = (live_records(index, runs), BTreeMap::<u64, u64>::new());
    while let Some(record) = records.try_next().await? {
        if let Some(Chunk { data, .. }) = chunk_of(&record)? {
            *live.entry(data.pack).or_default() += u64::from(data.length);
        }
    }
    Ok(live)
}

/// Leaves out the content of files without a name.
pub(super) fn live_records(index: &Index, runs: &[Run]) -> Records {
    let mut linked = None;
    let records = index.scan(runs, Key::all()).try_filter(move |record| {
        ready(match Key::decode(&record.key) {
            Some(Key::Link(file, ..)) => {
                linked = Some(file);
                true
            }
            Some(Key::Version(file) | Key::Chunk(file, _)) => linked == Some(file),
            _ => true,
        })
    });
    records.boxed()
}

fn chunk_of(record: &Record) -> Result<Option<Chunk>> {
    let is_chunk = matches!(Key::decode(&record.key), Some(Key::Chunk(..)));
    Ok(is_chunk.then(|| record.parse()).transpose()?)
}

/// Reads blobs of one pack, and leaves the damaged ones out.
async fn read_intact(store: &Store, pack: u64, blobs: Vec<Blob>) -> Result<Vec<(Blob, Bytes)>> {
    match packs::read_all(store, pack, blobs.clone()).await {
        Err(MirrorError::Damaged(reason)) => report!("ozone: {reason}"),
        outcome => return outcome,
    }
    let mut intact = Vec::new();
    for blob in blobs {
        let data = packs::read(store, &blob).await;
        if !matches!(data, Err(MirrorError::Damaged(_))) {
            intact.push((blob, data?));
        }
    }
    Ok(intact)
}

/// Copies the intact chunks that are in `sparse` packs. Returns their new blobs by the old pack and offset.
async fn move_chunks(
    store: &Store,
    records: &[Record],
    sparse: &BTreeMap<u64, u64>,
    packer: &mut Packer,
    meter: &Meter,
) -> Result<BTreeMap<(u64, u32), Blob>> {
    let (mut by_pack, mut moved) = (BTreeMap::<u64, Vec<Blob>>::new(), BTreeMap::new());
    for record in records {
        if let Some(Chunk { data, .. }) =
            chunk_of(record)?.filter(|it| sparse.contains_key(&it.data.pack))
        {
            by_pack.entry(data.pack).or_default().push(data);
        }
    }
    let reads = Vec::from_iter(
        by_pack
            .into_iter()
            .map(|(pack, blobs)| read_intact(store, pack, blobs)),
    );
    let mut reads = stream::iter(reads).buffered(READ_AHEAD_PACKS).boxed();
    while let Some(blobs) = reads.try_next().await? {
        for (blob, data) in blobs {
            meter.pass(data.len()).await;
            moved.insert(
                (blob.pack, blob.offset),
                packer.add(Kind::Chunk, data).await?,
            );
        }
    }
    Ok(moved)
}
