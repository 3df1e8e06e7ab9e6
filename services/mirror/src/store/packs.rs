//! Packs: immutable objects that join chunks of files or pages of the index.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, coalesce_ranges};
use sha2::{Digest, Sha256};
use tokio::task::{JoinSet, spawn_blocking};

use super::connection::Store;
use super::format::Blob;
use crate::error::{MirrorError, Result};

const FOLDER: &str = "packs";
const PACK_BYTES: usize = 8 << 20;
const MAX_GAP_BYTES: u64 = 16 << 10;
const UPLOADS: usize = 4;
/// A smaller pack counts as this many bytes, so that the bound on garbage also limits the number of objects.
const MIN_WEIGHT: u64 = 64 << 10;
/// More bytes are hashed on a blocking thread.
const QUICK_HASH_BYTES: usize = 64 << 10;

pub(super) fn path_of(store: &Store, pack: u64) -> Path {
    store.path(&format!("{FOLDER}/{pack:016x}"))
}

pub(super) async fn digest(data: Bytes) -> Result<Bytes> {
    let is_quick = data.len() <= QUICK_HASH_BYTES;
    let hash = move || Bytes::copy_from_slice(&Sha256::digest(&data));
    Ok(if is_quick {
        hash()
    } else {
        spawn_blocking(hash).await?
    })
}

/// Reads and verifies a blob, from its twin if the first copy is damaged.
pub(super) async fn read(store: &Store, blob: &Blob) -> Result<Bytes> {
    match (read_copy(store, blob, blob.pack).await, blob.twin) {
        (Err(MirrorError::Damaged(_)), Some(twin)) => read_copy(store, blob, twin).await,
        (outcome, _) => outcome,
    }
}

/// Reads and verifies the copy of a blob in `pack`.
pub(super) async fn read_copy(store: &Store, blob: &Blob, pack: u64) -> Result<Bytes> {
    let data = read_range(store, pack, range_of(blob)).await?;
    verified(
        store,
        &Blob {
            pack,
            ..blob.clone()
        },
        data,
    )
    .await
}

/// Like [`read`], for blobs of one pack. Neighbours share a request.
pub(super) async fn read_all(
    store: &Store,
    pack: u64,
    blobs: Vec<Blob>,
) -> Result<Vec<(Blob, Bytes)>> {
    let (ranges, mut all) = (Vec::from_iter(blobs.iter().map(range_of)), Vec::new());
    let found = coalesce_ranges(
        &ranges,
        |range| read_range(store, pack, range),
        MAX_GAP_BYTES,
    )
    .await?;
    for (blob, data) in blobs.into_iter().zip(found) {
        let data = verified(store, &blob, data).await?;
        all.push((blob, data));
    }
    Ok(all)
}

fn range_of(blob: &Blob) -> Range<u64> {
    u64::from(blob.offset)..u64::from(blob.offset) + u64::from(blob.length)
}

async fn read_range(store: &Store, pack: u64, range: Range<u64>) -> Result<Bytes> {
    let path = path_of(store, pack);
    match store.s3.get_range(&path, range.clone()).await {
        Ok(data) if data.len() as u64 == range.end - range.start => Ok(data),
        Ok(_) => Err(store.damage(format!("{path} is too short"))),
        Err(Error::NotFound { .. }) => Err(store.damage(format!(
            "{path} is missing, unless a running mirror has just freed it"
        ))),
        // A store refuses a range that begins after the end.
        Err(error) => match store.s3.head(&path).await {
            Ok(object) if object.size < range.end => {
                Err(store.damage(format!("{path} is too short")))
            }
            _ => Err(store.failure(error)),
        },
    }
}

async fn verified(store: &Store, blob: &Blob, data: Bytes) -> Result<Bytes> {
    match digest(data.clone()).await? == blob.sha256 {
        true => Ok(data),
        false => Err(store.damage(format!(
            "{} has a wrong checksum at byte {}",
            path_of(store, blob.pack),
            blob.offset
        ))),
    }
}

/// Returns the weight of each pack with one of these numbers.
pub(super) async fn list(store: &Store, numbers: Range<u64>) -> Result<BTreeMap<u64, u64>> {
    let after = path_of(store, numbers.start.saturating_sub(1));
    let (mut objects, mut packs) = (
        store.s3.list_with_offset(Some(&store.path(FOLDER)), &after),
        BTreeMap::new(),
    );
    while let Some(object) = objects.try_next().await.map_err(|it| store.failure(it))? {
        let number = object
            .location
            .filename()
            .and_then(|it| u64::from_str_radix(it, 16).ok());
        let number =
            number.filter(|it| numbers.contains(it) && path_of(store, *it) == object.location);
        packs.extend(number.map(|it| (it, object.size.max(MIN_WEIGHT))));
    }
    Ok(packs)
}

pub(super) async fn delete(store: &Arc<Store>, packs: Vec<u64>) -> Result<()> {
    let owner = store.clone();
    let mut deleted = store.s3.delete_stream(
        stream::iter(packs)
            .map(move |it| Ok(path_of(&owner, it)))
            .boxed(),
    );
    while deleted
        .try_next()
        .await
        .map_err(|it| store.failure(it))?
        .is_some()
    {}
    Ok(())
}

/// Pages become garbage much sooner than chunks, so they share no pack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Chunk,
    Page,
}

impl Kind {
    /// The copies of a pack have consecutive numbers.
    pub(super) fn copies(self) -> u64 {
        match self {
            Self::Chunk => 1,
            Self::Page => 2,
        }
    }
}

/// Fills packs, and uploads them in the background.
pub(super) struct Packer {
    store: Arc<Store>,
    next_pack: u64,
    /// The number and the content of each unfinished pack.
    open: BTreeMap<Kind, (u64, Vec<u8>)>,
    uploads: JoinSet<Result<()>>,
    weight: u64,
}

impl Packer {
    pub(super) fn new(store: Arc<Store>, next_pack: u64) -> Self {
        Self {
            store,
            next_pack,
            open: BTreeMap::new(),
            uploads: JoinSet::new(),
            weight: 0,
        }
    }

    pub(super) fn next_pack(&self) -> u64 {
        self.next_pack
    }

    /// The blob is readable after the next [`flush`](Self::flush).
    pub(super) async fn add(&mut self, kind: Kind, data: Bytes) -> Result<Blob> {
        let sha256 = digest(data.clone()).await?;
        let (pack, buffer) = self
            .open
            .entry(kind)
            .or_insert((self.next_pack, Vec::new()));
        self.next_pack = self.next_pack.max(*pack + kind.copies());
        let blob = Blob {
            pack: *pack,
            offset: buffer.len() as u32,
            length: data.len() as u32,
            sha256,
            twin: (kind.copies() > 1).then_some(*pack + 1),
        };
        buffer.extend_from_slice(&data);
        if buffer.len() >= PACK_BYTES {
            self.upload(kind, UPLOADS - 1).await?;
        }
        Ok(blob)
    }

    /// Returns the weight of the packs since the last call.
    pub(super) async fn flush(&mut self) -> Result<u64> {
        self.upload(Kind::Chunk, UPLOADS - 1).await?;
        self.upload(Kind::Page, 0).await?;
        Ok(take(&mut self.weight))
    }

    /// Ends a pack, and waits until at most `running` uploads are left.
    async fn upload(&mut self, kind: Kind, running: usize) -> Result<()> {
        if let Some((first, data)) = self.open.remove(&kind) {
            let data = Bytes::from(data);
            for pack in first..first + kind.copies() {
                let data = data.clone();
                let (store, path) = (self.store.clone(), path_of(&self.store, pack));
                self.weight += MIN_WEIGHT.max(data.len() as u64);
                self.uploads.spawn(async move {
                    store
                        .s3
                        .put(&path, data.into())
                        .await
                        .map(drop)
                        .map_err(|it| store.failure(it))
                });
            }
        }
        while self.uploads.len() > running
            && let Some(ended) = self.uploads.join_next().await
        {
            ended??;
        }
        Ok(())
    }
}
