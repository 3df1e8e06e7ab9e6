//! Lays out extents in new blocks, in file order. Bytes that several extents share are copied once.

use ozone_common::ids::BlockId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockSource, Extent, MovedRange, RewriteExtentsRequest};
use ozone_tables::FileId;

/// Maximum length of a new block. It fits into the reserve of a full datanode.
const BLOCK_BYTES: u64 = 16 << 20;
/// Maximum number of ranges that a datanode reads for one block.
const MAX_SOURCES: usize = 4096;
/// Maximum number of ranges in one command.
const MAX_RANGES: usize = 1024;

/// An extent of a file in a block.
#[derive(Debug, Clone, Copy)]
pub struct Piece {
    pub(super) file: FileId,
    pub(super) block: BlockId,
    file_offset: u64,
    offset: u64,
    length: u64,
    bcsid: u64,
}

impl Piece {
    /// Returns `None` for inline data.
    pub(super) fn new(file: FileId, extent: &Extent) -> Option<Self> {
        let Some(Source::Block(source)) = &extent.source else {
            return None;
        };
        Some(Self {
            file,
            block: BlockId::new(source.container, source.local),
            file_offset: extent.file_offset,
            offset: source.offset,
            length: extent.length,
            bcsid: source.bcsid,
        })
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

/// The content of one new block.
#[derive(Debug, Default)]
pub struct NewBlock {
    /// The ranges to concatenate.
    pub sources: Vec<Extent>,
    /// Their total length.
    pub length: u64,
    moves: Vec<MovedRange>,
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
        }));
        self.length += whole.length;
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
pub fn lay_out(pieces: Vec<Piece>) -> Vec<NewBlock> {
    let mut runs = runs(pieces);
    runs.sort_by_key(|run| (run.whole.file, run.whole.file_offset));
    let (mut blocks, mut bucket) = (Vec::<NewBlock>::new(), None);
    for run in runs {
        let is_same_bucket = bucket.replace(run.whole.file.bucket) == Some(run.whole.file.bucket);
        let fits = |block: &mut NewBlock| {
            is_same_bucket
                && block.length + run.whole.length <= BLOCK_BYTES
                && block.sources.len() < MAX_SOURCES
        };
        let mut block = blocks.pop_if(fits).unwrap_or_default();
        block.push(run);
        blocks.push(block);
    }
    blocks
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
        while let Some(whole) = run.whole.clip(from, from + BLOCK_BYTES) {
            let pieces = run
                .pieces
                .iter()
                .filter_map(|piece| piece.clip(from, whole.end()))
                .collect();
            runs.push(Run { whole, pieces });
            from = whole.end();
        }
    }
    runs
}
