//! Finds the files of an archive whose chunks are lost, and marks them so that the next round sends them again.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use ozone_common::report;

use super::REQUESTS;
use super::collect::live_records;
use super::connection::Store;
use super::format::{Blob, Chunk, Key, Tree};
use super::head::Head;
use super::index::{Index, Updates};
use super::packs::{self, Packer};
use super::restore::entries;
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::verify::Findings;

const BATCH_RECORDS: usize = 3000;

/// Reads every page and chunk of the last complete round, and names the damaged files. Changes nothing.
pub(crate) async fn verify(url: &str, meter: &Arc<Meter>) -> Result<Findings> {
    let Head {
        store, manifest, ..
    } = Head::read(Store::connect(url).await?).await?;
    let Some(tree) = manifest.complete else {
        return Err(store.refusal("has no complete round of a mirror: check the address"));
    };
    meter.announce(tree.live_bytes);
    let listed = packs::list(&store, 0..u64::MAX).await?;
    let findings = survey(&store, &tree, &listed, Some(meter)).await?;
    if findings.repairable() == 0 {
        return Ok(findings);
    }
    let now = Head::read(store.clone()).await?.manifest;
    if now.epoch != manifest.epoch || now.unrecorded_from != manifest.unrecorded_from {
        return Err(store.refusal("seems damaged, but a round may have freed its packs meanwhile: stop the mirror, and verify again"));
    }
    name_files(store, &tree, &findings.damaged, meter).await?;
    Ok(findings)
}

/// Prints each path of the `damaged` files. The index leads from no directory to its parent, so this walks the tree.
async fn name_files(
    store: Arc<Store>,
    tree: &Tree,
    damaged: &HashSet<u64>,
    meter: &Arc<Meter>,
) -> Result<()> {
    // Without the marks, the walk also lists the files that have no copy.
    let unmarked = Tree {
        has_skips: false,
        ..tree.clone()
    };
    let mut entries = entries(store, &unmarked, meter).await?;
    while !damaged.is_empty()
        && let Some(entry) = entries.try_next().await?
    {
        if damaged.contains(&entry.row.object_id) {
            meter.name(&entry.path, "is damaged or was skipped");
        }
    }
    Ok(())
}

/// Checks the index, and that the `listed` packs have room for its chunks. With a meter, also reads the chunks.
async fn survey(
    store: &Arc<Store>,
    tree: &Tree,
    listed: &BTreeMap<u64, u64>,
    meter: Option<&Meter>,
) -> Result<Findings> {
    let index = Index::checking(store.clone());
    let mut findings = Findings {
        snapshot: tree.round.snapshot.clone(),
        ..Findings::default()
    };
    match find_damaged(&index, tree, listed, meter, &mut findings.damaged).await {
        Err(MirrorError::Damaged(reason)) => {
            report!("ozone: a part of the index is lost: {reason}");
            findings.is_index_lost = true;
        }
        outcome => outcome?,
    }
    for flaw in index.flaws() {
        report!("ozone: a copy of the index is lost: {flaw}");
        findings.damaged_pages += 1;
    }
    Ok(findings)
}

async fn find_damaged(
    index: &Index,
    tree: &Tree,
    listed: &BTreeMap<u64, u64>,
    meter: Option<&Meter>,
    damaged: &mut HashSet<u64>,
) -> Result<()> {
    let mut batches = live_records(index, &tree.runs).try_chunks(BATCH_RECORDS);
    while let Some(batch) = batches.try_next().await.map_err(|it| it.1)? {
        let mut by_pack = BTreeMap::<u64, Vec<_>>::new();
        for record in batch {
            match Key::decode(&record.key) {
                Some(Key::Skipped(file)) => {
                    damaged.insert(file);
                }
                Some(Key::Chunk(file, _)) => {
                    let Chunk { data, .. } = record.parse()?;
                    let end = u64::from(data.offset) + u64::from(data.length);
                    if listed.get(&data.pack).is_some_and(|weight| *weight >= end) {
                        by_pack.entry(data.pack).or_default().push((file, data));
                    } else {
                        damaged.insert(file);
                    }
                }
                _ => {}
            }
        }
        let Some(meter) = meter else { continue };
        let reads = Vec::from_iter(
            by_pack
                .into_iter()
                .map(|(pack, chunks)| unreadable(&index.store, pack, chunks, meter).boxed()),
        );
        let mut reads = stream::iter(reads).buffer_unordered(REQUESTS).boxed();
        while let Some(files) = reads.try_next().await? {
            damaged.extend(files);
        }
    }
    Ok(())
}

/// Returns the files whose chunks in one pack are damaged.
async fn unreadable(
    store: &Store,
    pack: u64,
    chunks: Vec<(u64, Blob)>,
    meter: &Meter,
) -> Result<Vec<u64>> {
    let blobs = Vec::from_iter(chunks.iter().map(|it| it.1.clone()));
    let bytes = blobs.iter().map(|it| it.length as usize).sum();
    meter.pass(bytes).await;
    let mut files = Vec::new();
    if is_damaged(packs::read_all(store, pack, blobs).await)? {
        for (file, blob) in chunks {
            if is_damaged(packs::read(store, &blob).await)? {
                files.push(file);
            }
        }
    }
    Ok(files)
}

fn is_damaged<T>(read: Result<T>) -> Result<bool> {
    match read {
        Err(MirrorError::Damaged(_)) => Ok(true),
        read => read.map(|_| false),
    }
}

/// Gives up any pending round, and names and marks the losses in the last complete one. Reads the index only if the packs have another
/// weight than the manifest expects, or with `suspects`: the files that are known to be damaged, which may be none.
pub(super) async fn mark_losses(
    head: &mut Head,
    packer: &mut Packer,
    suspects: Option<HashSet<u64>>,
    meter: &Arc<Meter>,
) -> Result<()> {
    head.manifest.pending = None;
    let Some(mut tree) = head.manifest.complete.clone() else {
        return Ok(());
    };
    head.record(packer).await?;
    let listed = packs::list(&head.store, 0..packer.next_pack()).await?;
    let weight: u64 = listed.values().sum();
    if weight == head.manifest.pack_bytes && suspects.is_none() {
        return Ok(());
    }
    let mut findings = survey(&head.store, &tree, &listed, None).await?;
    findings.damaged.extend(suspects.unwrap_or_default());
    tree.is_broken = findings.is_index_lost;
    if tree.is_broken {
        report!(
            "ozone: this round sends all files to {} again",
            head.store.url
        );
    } else if !findings.damaged.is_empty() {
        report!(
            "ozone: {} lacks data of {} files: the mirror will send them again",
            head.store.url,
            findings.damaged.len()
        );
        name_files(head.store.clone(), &tree, &findings.damaged, meter).await?;
        let (index, mut updates) = (Index::new(head.store.clone()), Updates::new());
        for file in findings.damaged {
            let mark = index.mark(&tree, file, None).await?;
            updates.extend(mark.records(file).map(|it| (it.key, it.value)));
        }
        index.update(&mut tree.runs, updates, packer).await?;
        tree.has_skips = true;
    }
    head.manifest.needs_collection |= findings.damaged_pages > 0;
    (head.manifest.complete, head.manifest.pack_bytes) = (Some(tree), weight);
    head.record(packer).await?;
    head.write().await
}
