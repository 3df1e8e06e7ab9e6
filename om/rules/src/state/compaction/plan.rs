//! Lays out extents in new blocks, in file order. Bytes that several extents share are copied once.
//!
//! Content under an available key is encrypted again, so that its extents merge. Other ciphertext moves in whole windows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ozone_blockio::{MAX_COPY_BYTES, MAX_COPY_RANGES, MAX_COPY_SOURCES};
use ozone_common::ids::BlockId;
use ozone_common::rng::Rng;
use ozone_model::{Scheme, StoragePolicy};
use ozone_om_schema::FileId;
use ozone_proto::encryption::{Framing, Suite, WINDOW, WINDOW_CONTENT, WrappingKey};
use ozone_proto::hdds::datanode::Reencryption;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Extent, MovedRange, RewriteExtentsRequest, Secret,
};

use crate::state::content::extents;
use crate::state::redundancy;
use crate::store::secrets::framing_of;

/// Maximum length of a new block, unless one stripe is longer. It fits into the reserve of a full datanode.
const BLOCK_BYTES: u64 = 16 << 20;
/// Maximum number of ranges that a datanode reads for one block, unless one stripe has more.
const MAX_SOURCES: usize = 4096;
/// Maximum number of ranges in one command.
const MAX_RANGES: usize = 1024;

/// An extent of a file in a block.
#[derive(Debug, Clone, Copy)]
pub struct Piece {
    pub file: FileId,
    /// The bucket whose blocks take the copy.
    pub owner: BucketId,
    /// Whether the live file has the extent, and not only a snapshot.
    is_live: bool,
    /// The block that has the bytes now.
    pub block: BlockId,
    /// How the copy is stored, if that differs from the block.
    pub wanted: Option<StoragePolicy>,
    file_offset: u64,
    offset: u64,
    pub length: u64,
    bcsid: u64,
    secret: Option<Secret>,
}

impl Piece {
    /// Returns `None` for inline data.
    pub fn new(file: FileId, extent: &Extent, reference: &BlockRefRow) -> Option<Self> {
        let Some(Source::Block(source)) = &extent.source else {
            return None;
        };
        Some(Self {
            file,
            owner: file.bucket,
            is_live: true,
            block: BlockId::new(source.container, source.local),
            wanted: redundancy::policy(reference.wanted),
            file_offset: extent.file_offset,
            offset: source.offset,
            length: extent.length,
            bcsid: source.bcsid,
            secret: source.secret,
        })
    }

    /// Like [`new`](Self::new), for an extent of a snapshot.
    pub(super) fn of_snapshot(file: FileId, extent: &Extent) -> Option<Self> {
        Some(Self {
            is_live: false,
            ..Self::new(file, extent, &BlockRefRow::default())?
        })
    }

    /// Returns a value that is equal for pieces that map each offset of one file to the same stored byte.
    pub(super) fn mapping(&self) -> (FileId, BlockId, Option<(u64, bool)>, u64) {
        let framing = self.secret.map(|it| (it.shift, self.framing().has_tags()));
        let content = match framing {
            Some((shift, true)) => {
                let position = self.offset.wrapping_add(shift);
                position / WINDOW * WINDOW_CONTENT + position % WINDOW
            }
            _ => self.offset,
        };
        (
            self.file,
            self.block,
            framing,
            content.wrapping_sub(self.file_offset),
        )
    }

    /// Extends the piece to the end of `later`, which starts within it or in its last window.
    fn cover(&mut self, later: &Self) {
        let length = self.before(later) + later.length;
        if length > self.length {
            self.length = length;
            if let Some((secret, later)) = self.secret.as_mut().zip(later.secret) {
                secret.windows_end = later.windows_end;
            }
        }
        self.bcsid = self.bcsid.max(later.bcsid);
        self.is_live |= later.is_live;
    }

    /// Returns the id of the named key that wraps its secret.
    pub fn named_key(&self) -> Option<u64> {
        self.secret?.named_key()
    }

    fn framing(&self) -> Framing {
        Framing::of(self.secret.as_ref())
    }

    fn stored(&self) -> Range<u64> {
        self.framing().stored(self.offset, self.length)
    }

    fn span(&self) -> Range<u64> {
        self.framing().span(self.offset, self.length)
    }

    /// Returns the content before `other`, which starts within the same run.
    fn before(&self, other: &Self) -> u64 {
        self.framing().distance(self.offset, other.offset)
    }

    /// Returns the part `[from, to)` of its content.
    fn clip(&self, from: u64, to: u64) -> Option<Self> {
        let to = to.min(self.length);
        (from < to).then(|| Self {
            file_offset: self.file_offset + from,
            offset: self.framing().advance(self.offset, from),
            length: to - from,
            ..*self
        })
    }
}

/// Returns the bytes that live files have among the pieces. Those of snapshots mostly repeat them.
pub fn live_bytes(pieces: &[Piece]) -> u64 {
    pieces
        .iter()
        .filter(|it| it.is_live)
        .map(|it| it.length)
        .sum()
}

/// The format of new ciphertext.
const SUITE: Suite = Suite::Authenticated;

/// The means to encrypt content again.
#[derive(Default)]
pub struct Keys {
    /// Named keys by their id.
    pub available: BTreeMap<u64, WrappingKey>,
}

/// A range of a block that is copied as a whole.
struct Run<'k> {
    /// Its place in a file is that of its first piece. With `key`, its secret is revealed.
    whole: Piece,
    /// In the order of the block.
    pieces: Vec<Piece>,
    /// Set if the content is encrypted again.
    key: Option<&'k WrappingKey>,
}

impl<'k> Run<'k> {
    fn new(piece: Piece, keys: &'k Keys) -> Self {
        let key = piece.named_key().and_then(|id| keys.available.get(&id));
        let revealed = key.and_then(|key| key.reveal(piece.secret?));
        Self {
            whole: Piece {
                secret: revealed.or(piece.secret),
                ..piece
            },
            pieces: vec![piece],
            key: revealed.and(key),
        }
    }

    /// Returns a run that fills up to `length` bytes with stored bytes of `source`, to which no extent refers.
    fn padding(source: &Piece, length: u64) -> Self {
        let Range { start, end } = source.stored();
        Self {
            whole: Piece {
                offset: start,
                length: length.min(end - start),
                secret: None,
                ..*source
            },
            pieces: Vec::new(),
            key: None,
        }
    }

    /// Adds a later piece if a separate copy would store some bytes twice. Returns whether it did.
    fn try_join(&mut self, piece: Piece) -> bool {
        let stream = |it: &Piece| (it.block, it.secret.map(Secret::stream));
        let whole = &mut self.whole;
        let copied = if self.key.is_some() {
            whole.span()
        } else {
            whole.stored()
        };
        if stream(&piece) != stream(&self.pieces[0]) || piece.offset >= copied.end {
            return false;
        }
        whole.cover(&piece);
        self.pieces.push(piece);
        true
    }

    /// Returns the part `[from, to)` of its content.
    fn clip(&self, from: u64, to: u64) -> Option<Self> {
        let clip = |piece: &Piece| {
            let before = self.whole.before(piece);
            piece.clip(from.saturating_sub(before), to.saturating_sub(before))
        };
        Some(Self {
            whole: self.whole.clip(from, to)?,
            pieces: self.pieces.iter().filter_map(clip).collect(),
            key: self.key,
        })
    }
}

/// Runs that follow one another in a file and in a new block, and get one new secret.
#[derive(Clone)]
struct Stream {
    key: WrappingKey,
    /// Its start in the block.
    offset: u64,
    /// The length of its content.
    length: u64,
    /// The place of the run that would continue it.
    next: Option<(FileId, u64)>,
    changes: Vec<Reencryption>,
    /// The indexes of its pieces among the moves of the block.
    moves: Range<usize>,
    /// The stored secret of each of those pieces.
    old_secrets: Vec<Secret>,
}

/// The content of one new block.
#[derive(Clone, Default)]
pub struct NewBlock {
    /// The ranges to concatenate.
    pub sources: Vec<Extent>,
    /// The length of the block. It differs from that of the sources if encryption changes their windows.
    pub length: u64,
    owner: u64,
    moves: Vec<MovedRange>,
    streams: Vec<Stream>,
    is_shared: bool,
}

impl NewBlock {
    /// Returns the length of the sources.
    fn gathered(&self) -> u64 {
        self.sources.last().map_or(0, extents::end)
    }

    /// Returns the content of the stream that `piece` continues, or 0.
    fn continued(&self, piece: &Piece, key: &WrappingKey) -> u64 {
        let continues = |it: &&Stream| {
            it.key.id() == key.id() && it.next == Some((piece.file, piece.file_offset))
        };
        self.streams
            .last()
            .filter(continues)
            .map_or(0, |it| it.length)
    }

    /// Returns the longest part of `run`, after its first `from` bytes, with which the block has at most `limit` bytes.
    fn fit<'k>(&self, run: &Run<'k>, from: u64, limit: u64) -> Option<Run<'k>> {
        let (rest, room) = (run.whole.clip(from, u64::MAX)?, limit - self.length);
        let stored = rest.stored();
        let length = match run.key {
            Some(key) => {
                let before = self.continued(&rest, key);
                SUITE.capacity(SUITE.stored_length(before) + room) - before
            }
            None if rest.framing().has_tags() && stored.end - stored.start > room => {
                (room / WINDOW * WINDOW_CONTENT).saturating_sub(rest.offset - stored.start)
            }
            None => room,
        };
        run.clip(from, from + length)
    }

    /// Keeps later content out of a short last window, so that a stripe has the length that it would have alone.
    fn end_window(&mut self) {
        if let Some(stream) = self.streams.last_mut()
            && !stream.length.is_multiple_of(WINDOW_CONTENT)
        {
            stream.next = None;
        }
    }

    fn push(&mut self, run: &Run<'_>) {
        let (whole, stored) = (&run.whole, run.whole.stored());
        let (container, local) = (whole.block.container.0, whole.block.local.0);
        let (offset, framing) = match run.key {
            Some(key) => self.extend_stream(run, key),
            None => {
                if let Some(stream) = self.streams.last_mut() {
                    stream.next = None;
                }
                let offset = self.length + (whole.offset - stored.start);
                self.length += stored.end - stored.start;
                let secret = whole.secret.map(|it| it.moved(whole.offset, offset));
                (offset, Framing::of(secret.as_ref()))
            }
        };
        let source = BlockSource {
            container,
            local,
            offset: stored.start,
            bcsid: whole.bcsid,
            secret: None,
        };
        self.sources.push(Extent {
            file_offset: self.gathered(),
            length: stored.end - stored.start,
            source: Some(Source::Block(source)),
        });
        self.owner = whole.owner.0;
        self.is_shared |= !run.pieces.is_sorted_by(|a, b| a.span().end <= b.offset);
        self.moves.extend(run.pieces.iter().map(|piece| MovedRange {
            bucket_id: piece.file.bucket.0,
            object_id: piece.file.object.0,
            file_offset: piece.file_offset,
            length: piece.length,
            container,
            local,
            old_offset: piece.offset,
            old_end: piece.span().end,
            old_framing: piece.secret.map(framing_of),
            new_offset: framing.advance(offset, whole.before(piece)),
            secret: None,
            sealed_secret: Default::default(),
        }));
    }

    /// Adds the next source to a stream. Returns the offset and the layout of its content in the block.
    fn extend_stream(&mut self, run: &Run<'_>, key: &WrappingKey) -> (u64, Framing) {
        let whole = &run.whole;
        let before = self.continued(whole, key);
        let mut stream = self.streams.pop_if(|_| before > 0).unwrap_or(Stream {
            key: *key,
            offset: self.length,
            length: 0,
            next: None,
            changes: Vec::new(),
            moves: self.moves.len()..self.moves.len(),
            old_secrets: Vec::new(),
        });
        stream.length += whole.length;
        stream.next = Some((whole.file, whole.file_offset + whole.length));
        stream.moves.end += run.pieces.len();
        let secrets = run.pieces.iter().map(|it| it.secret.unwrap_or_default());
        stream.old_secrets.extend(secrets);
        let offset = self.gathered() + whole.framing().lead(whole.offset);
        stream.changes.push(Reencryption {
            offset,
            length: whole.length,
            old: whole.secret.unwrap_or_default().moved(whole.offset, offset),
            new: Secret::default(),
        });
        let (start, length) = (stream.offset, stream.length);
        self.streams.push(stream);
        self.length = start + SUITE.stored_length(length);
        let framing = Framing::of(Some(&Secret::default().for_run(SUITE, 0, start, length)));
        (framing.advance(start, before), framing)
    }

    /// Gives each stream its new secret, and returns the work of the datanode.
    pub fn draw_secrets(&mut self, rng: &dyn Rng) -> Vec<Reencryption> {
        let mut changes = Vec::new();
        for stream in self.streams.drain(..) {
            let new =
                Secret::generate(|| rng.u64()).for_run(SUITE, 0, stream.offset, stream.length);
            let wrapped = stream.key.wrap(new, SUITE);
            for (range, old) in self.moves[stream.moves].iter_mut().zip(stream.old_secrets) {
                range.sealed_secret = old.seal_successor(&wrapped);
                range.secret = Some(wrapped);
            }
            changes.extend(
                stream
                    .changes
                    .into_iter()
                    .map(|it| Reencryption { new, ..it }),
            );
        }
        changes
    }

    /// Returns the commands that redirect the files to the filled `block`. The pieces were read at the log index `read_at`.
    pub fn commands(
        mut self,
        session: u64,
        block: BlockSource,
        read_at: u64,
    ) -> Vec<RewriteExtentsRequest> {
        assert!(self.streams.is_empty(), "the new secrets are missing");
        self.moves
            .sort_by_key(|range| (range.bucket_id, range.object_id, range.file_offset));
        let command = |ranges: &[MovedRange]| RewriteExtentsRequest {
            session,
            block: Some(block),
            length: self.length,
            shared: self.is_shared,
            owner: self.owner,
            read_at,
            ranges: ranges.to_vec(),
        };
        self.moves.chunks(MAX_RANGES).map(command).collect()
    }
}

/// Distributes the pieces to new blocks. Each bucket gets its own, so that its snapshots do not pin other data.
///
/// With a `scheme`, a block has either whole stripes or one partial stripe.
pub fn lay_out(pieces: Vec<Piece>, scheme: Option<Scheme>, keys: &Keys) -> Vec<NewBlock> {
    let mut runs = runs(pieces, keys);
    // Data that only snapshots have dies sooner, and would separate the extents of the live files.
    runs.sort_by_key(|Run { whole, .. }| {
        (whole.owner, whole.is_live, whole.file, whole.file_offset)
    });
    let groups = match scheme {
        Some(scheme) => stripes(&runs, scheme.stripe_bytes()),
        None => runs.into_iter().map(|run| vec![run]).collect(),
    };
    let is_whole = |length: u64| scheme.is_none_or(|it| length.is_multiple_of(it.stripe_bytes()));
    let (mut blocks, mut last_bucket) = (Vec::<NewBlock>::new(), None);
    for group in groups {
        let mut alone = NewBlock::default();
        group.iter().for_each(|run| alone.push(run));
        let bucket = group[0].whole.owner;
        let is_same_bucket = last_bucket.replace(bucket) == Some(bucket);
        let fits = |block: &&mut NewBlock| {
            is_same_bucket
                && is_whole(block.length)
                && is_whole(alone.length)
                && block.length + alone.length <= BLOCK_BYTES
                && block.sources.len() + group.len() <= MAX_SOURCES
        };
        let Some(block) = blocks.last_mut().filter(fits) else {
            blocks.push(alone);
            continue;
        };
        if scheme.is_some() {
            block.end_window();
        }
        group.iter().for_each(|run| block.push(run));
    }
    blocks
}

/// Cuts the runs into stripes of `stripe_bytes`. One ends early with its bucket, or at the limits of a copy. The next
/// stripe may be in another block, so padding takes the place of a window that does not fit.
fn stripes<'k>(runs: &[Run<'k>], stripe_bytes: u64) -> Vec<Vec<Run<'k>>> {
    let (mut stripes, mut sources) = (Vec::<Vec<Run<'_>>>::new(), BTreeSet::new());
    let mut filled = NewBlock::default();
    for run in runs {
        let mut from = 0;
        while from < run.whole.length {
            let room = stripe_bytes - filled.length;
            let is_open = |stripe: &mut Vec<Run<'_>>| {
                room > 0
                    && stripe[0].whole.owner == run.whole.owner
                    && stripe.len() < MAX_COPY_RANGES
                    && sources.len() < MAX_COPY_SOURCES
                    && filled.gathered() + room + 3 * WINDOW <= MAX_COPY_BYTES
            };
            let mut stripe = stripes.pop_if(is_open).unwrap_or_default();
            if stripe.is_empty() {
                filled = NewBlock::default();
                sources.clear();
            }
            let part = filled.fit(run, from, stripe_bytes);
            from += part.as_ref().map_or(0, |it| it.whole.length);
            let part = part.unwrap_or_else(|| Run::padding(&run.whole, room));
            filled.push(&part);
            stripe.push(part);
            stripes.push(stripe);
            sources.insert(run.whole.block);
        }
    }
    stripes
}

/// Leaves one piece for each byte that a file and its snapshots have in common, because its move serves them all.
///
/// The pieces of snapshots give way. A long one would keep the live extents within it apart from their neighbours in the
/// file, and the file would be defragmented for ever.
fn without_repeats(mut pieces: Vec<Piece>) -> Vec<Piece> {
    let end = |piece: &Piece| piece.file_offset + piece.length;
    pieces.sort_by_key(|piece| (piece.mapping(), piece.file_offset));
    let mut distinct = Vec::new();
    for alike in pieces.chunk_by(|a, b| a.mapping() == b.mapping()) {
        let (live, past): (Vec<Piece>, Vec<Piece>) = alike.iter().partition(|it| it.is_live);
        let mut done = 0;
        for piece in past {
            let part = |from: u64, to: u64| {
                piece.clip(
                    from - piece.file_offset,
                    to.saturating_sub(piece.file_offset),
                )
            };
            done = piece.file_offset.max(done);
            let later = &live[live.partition_point(|it| end(it) <= done)..];
            for next in later.iter().take_while(|it| it.file_offset < end(&piece)) {
                distinct.extend(part(done, next.file_offset));
                done = end(next);
            }
            distinct.extend(part(done, end(&piece)));
            done = done.max(end(&piece));
        }
        distinct.extend(live);
    }
    distinct
}

/// Joins the pieces that overlap, and splits the results so that each fits into a block.
fn runs(pieces: Vec<Piece>, keys: &Keys) -> Vec<Run<'_>> {
    let mut pieces = without_repeats(pieces);
    pieces.sort_by_key(|piece| (piece.block, piece.offset, piece.file));
    let mut joined: Vec<Run<'_>> = Vec::new();
    for piece in pieces {
        if !joined.last_mut().is_some_and(|run| run.try_join(piece)) {
            joined.push(Run::new(piece, keys));
        }
    }
    let (mut runs, empty) = (Vec::new(), NewBlock::default());
    for run in joined {
        let mut from = 0;
        while let Some(part) = empty.fit(&run, from, BLOCK_BYTES) {
            from += part.whole.length;
            runs.push(part);
        }
    }
    runs
}
