//! Lays out extents in new blocks, in file order. Bytes that several extents share are copied once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ozone_blockio::{MAX_COPY_RANGES, MAX_COPY_SOURCES};
use ozone_common::ids::BlockId;
use ozone_common::rng::Rng;
use ozone_model::{Redundancy, Scheme};
use ozone_proto::encryption::{Suite, WrappingKey};
use ozone_proto::hdds::datanode::Reencryption;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Extent, MovedRange, RewriteExtentsRequest, Secret,
};
use ozone_tables::FileId;

use crate::state::redundancy;

/// Maximum length of a new block, unless one stripe is longer. It fits into the reserve of a full datanode.
const BLOCK_BYTES: u64 = 16 << 20;
/// Maximum number of ranges that a datanode reads for one block, unless one stripe has more.
const MAX_SOURCES: usize = 4096;
/// Maximum number of ranges in one command.
const MAX_RANGES: usize = 1024;

/// An extent of a file in a block.
#[derive(Debug, Clone, Copy)]
pub struct Piece {
    pub(crate) file: FileId,
    /// The block that has the bytes now.
    pub block: BlockId,
    /// The redundancy of the copy, if it is not that of the block.
    pub wanted: Option<Redundancy>,
    file_offset: u64,
    offset: u64,
    pub(crate) length: u64,
    bcsid: u64,
    secret: Option<Secret>,
}

impl Piece {
    /// Returns `None` for inline data.
    pub(crate) fn new(file: FileId, extent: &Extent, reference: &BlockRefRow) -> Option<Self> {
        let Some(Source::Block(source)) = &extent.source else {
            return None;
        };
        Some(Self {
            file,
            block: BlockId::new(source.container, source.local),
            wanted: redundancy::named(reference.wanted),
            file_offset: extent.file_offset,
            offset: source.offset,
            length: extent.length,
            bcsid: source.bcsid,
            secret: source.secret,
        })
    }

    /// Returns the id of the named key that wraps its secret.
    pub(crate) fn named_key(&self) -> Option<u64> {
        self.secret?.named_key()
    }

    fn end(&self) -> u64 {
        self.offset + self.length
    }

    /// Returns the part in `[from, to)` of the block.
    fn clip(&self, from: u64, to: u64) -> Option<Self> {
        let (offset, end) = (self.offset.max(from), self.end().min(to));
        (offset < end).then(|| Self {
            file_offset: self.file_offset + (offset - self.offset),
            offset,
            length: end - offset,
            ..*self
        })
    }
}

/// A range of a block that is copied as a whole.
struct Run {
    /// Its place in a file is that of its first piece.
    whole: Piece,
    pieces: Vec<Piece>,
}

impl Run {
    /// Returns the part in `[from, to)` of the block.
    fn clip(&self, from: u64, to: u64) -> Option<Self> {
        Some(Self {
            whole: self.whole.clip(from, to)?,
            pieces: self
                .pieces
                .iter()
                .filter_map(|piece| piece.clip(from, to))
                .collect(),
        })
    }
}

/// A run with a secret, at its place in a new block.
#[derive(Debug)]
struct EncryptedRun {
    file: FileId,
    offset: u64,
    length: u64,
    secret: Secret,
    /// The indexes of its pieces among the moves of the block.
    moves: Range<usize>,
}

/// The content of one new block.
#[derive(Debug, Default)]
pub struct NewBlock {
    /// The ranges to concatenate.
    pub sources: Vec<Extent>,
    /// Their total length.
    pub length: u64,
    moves: Vec<MovedRange>,
    encrypted: Vec<EncryptedRun>,
    is_shared: bool,
}

impl NewBlock {
    fn push(&mut self, Run { whole, pieces }: Run) {
        let (container, local) = (whole.block.container.0, whole.block.local.0);
        let source = BlockSource {
            container,
            local,
            offset: whole.offset,
            bcsid: whole.bcsid,
            secret: None,
        };
        self.sources.push(Extent {
            file_offset: self.length,
            length: whole.length,
            source: Some(Source::Block(source)),
        });
        if let Some(secret) = whole.secret
            && pieces.iter().all(|it| it.secret == whole.secret)
        {
            self.encrypted.push(EncryptedRun {
                file: whole.file,
                offset: self.length,
                length: whole.length,
                secret: secret.moved(whole.offset, self.length),
                moves: self.moves.len()..self.moves.len() + pieces.len(),
            });
        }
        self.is_shared |= pieces.len() > 1;
        self.moves.extend(pieces.iter().map(|piece| MovedRange {
            bucket_id: piece.file.bucket.0,
            object_id: piece.file.object.0,
            file_offset: piece.file_offset,
            length: piece.length,
            container,
            local,
            old_offset: piece.offset,
            new_offset: self.length + (piece.offset - whole.offset),
            secret: None,
        }));
        self.length += whole.length;
    }

    /// Gives each file one new secret, so that its extents merge, and returns the work of the datanode. Runs whose key
    /// is not in `keys` keep their ciphertext.
    pub(crate) fn reencrypt(
        &mut self,
        keys: &BTreeMap<u64, WrappingKey>,
        suite: Suite,
        rng: &dyn Rng,
    ) -> Vec<Reencryption> {
        let (mut secrets, mut changes) = (BTreeMap::new(), Vec::new());
        for run in &self.encrypted {
            let Some(key) = keys.get(&run.secret.wrapped_by) else {
                continue;
            };
            let Some(old) = key.reveal(run.secret) else {
                continue;
            };
            let new = *secrets
                .entry((run.file, key.id()))
                .or_insert_with(|| Secret::generate(|| rng.u64()));
            for range in &mut self.moves[run.moves.clone()] {
                range.secret = Some(key.wrap(new, suite));
            }
            changes.push(Reencryption {
                offset: run.offset,
                length: run.length,
                old,
                new,
            });
        }
        changes
    }

    /// Returns the ids of the named keys of its data.
    pub(crate) fn key_ids(&self) -> BTreeSet<u64> {
        self.encrypted
            .iter()
            .filter_map(|run| run.secret.named_key())
            .collect()
    }

    /// Returns the commands that redirect the files to the filled `block`. The pieces were read at the log index `read_at`.
    pub fn commands(
        mut self,
        session: u64,
        block: BlockSource,
        read_at: u64,
    ) -> Vec<RewriteExtentsRequest> {
        self.moves
            .sort_by_key(|range| (range.bucket_id, range.object_id, range.file_offset));
        let command = |ranges: &[MovedRange]| RewriteExtentsRequest {
            session,
            block: Some(block),
            length: self.length,
            shared: self.is_shared,
            read_at,
            ranges: ranges.to_vec(),
        };
        self.moves.chunks(MAX_RANGES).map(command).collect()
    }
}

/// Distributes the pieces to new blocks. Each bucket gets its own, so that its snapshots do not pin other data.
///
/// With a `scheme`, a block has either whole stripes or one partial stripe.
pub fn lay_out(pieces: Vec<Piece>, scheme: Option<Scheme>) -> Vec<NewBlock> {
    let mut runs = runs(pieces);
    runs.sort_by_key(|run| (run.whole.file, run.whole.file_offset));
    let groups = match scheme {
        Some(scheme) => stripes(&runs, scheme.stripe_bytes()),
        None => runs.into_iter().map(|run| vec![run]).collect(),
    };
    let is_whole = |length: u64| scheme.is_none_or(|it| length.is_multiple_of(it.stripe_bytes()));
    let (mut blocks, mut last_bucket) = (Vec::<NewBlock>::new(), None);
    for group in groups {
        let length: u64 = group.iter().map(|run| run.whole.length).sum();
        let bucket = group[0].whole.file.bucket;
        let is_same_bucket = last_bucket.replace(bucket) == Some(bucket);
        let fits = |block: &mut NewBlock| {
            is_same_bucket
                && is_whole(block.length)
                && is_whole(length)
                && block.length + length <= BLOCK_BYTES
                && block.sources.len() + group.len() <= MAX_SOURCES
        };
        let mut block = blocks.pop_if(fits).unwrap_or_default();
        group.into_iter().for_each(|run| block.push(run));
        blocks.push(block);
    }
    blocks
}

/// Cuts the runs into stripes of `stripe_bytes`. One ends early with its bucket, or at the limits of a copy.
fn stripes(runs: &[Run], stripe_bytes: u64) -> Vec<Vec<Run>> {
    let (mut stripes, mut sources, mut room) = (Vec::<Vec<Run>>::new(), BTreeSet::new(), 0);
    for run in runs {
        let mut from = run.whole.offset;
        while from < run.whole.end() {
            let is_open = |stripe: &mut Vec<Run>| {
                room > 0
                    && stripe[0].whole.file.bucket == run.whole.file.bucket
                    && stripe.len() < MAX_COPY_RANGES
                    && sources.len() < MAX_COPY_SOURCES
            };
            let mut stripe = stripes.pop_if(is_open).unwrap_or_default();
            if stripe.is_empty() {
                room = stripe_bytes;
                sources.clear();
            }
            let to = run.whole.end().min(from + room);
            stripe.extend(run.clip(from, to));
            stripes.push(stripe);
            sources.insert(run.whole.block);
            room -= to - from;
            from = to;
        }
    }
    stripes
}

/// Joins the pieces that overlap, and splits the results so that each fits into a block.
fn runs(mut pieces: Vec<Piece>) -> Vec<Run> {
    pieces.sort_by_key(|piece| (piece.block, piece.offset, piece.file));
    let mut joined: Vec<Run> = Vec::new();
    for piece in pieces {
        match joined.last_mut() {
            Some(Run { whole, pieces })
                if whole.block == piece.block && piece.offset < whole.end() =>
            {
                whole.length = whole.end().max(piece.end()) - whole.offset;
                whole.bcsid = whole.bcsid.max(piece.bcsid);
                pieces.push(piece);
            }
            _ => joined.push(Run {
                whole: piece,
                pieces: vec![piece],
            }),
        }
    }
    let mut runs = Vec::new();
    for run in joined {
        let mut from = run.whole.offset;
        while let Some(part) = run.clip(from, from + BLOCK_BYTES) {
            from = part.whole.end();
            runs.push(part);
        }
    }
    runs
}
