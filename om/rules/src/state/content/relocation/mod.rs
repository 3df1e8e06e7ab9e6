//! Leads snapshots to data that has moved since their checkpoints (docs/design/repair.md).
//!
//! Snapshot S maps file F to block A, and compaction copies those bytes to block B. The command that redirects F also
//! records the relocation from A to B, and gives S a reference to B. The next survey of A finds that S reads nothing
//! there, and releases its reference. If the bytes move on to block C, the same relocation leads from A to C.
//!
//! Invariant: each relocation belongs to a reference that only snapshots hold. The reference names the target block,
//! covers all snapshots to which the relocation applies, and removes it when it ends.

mod record;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ozone_common::ids::BlockId;
use ozone_om_schema::{FileId, RelocationKey};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockSource, Extent, Relocation};

pub(super) use self::record::forget;
pub use self::record::move_file;
pub(crate) use self::record::move_map;
use crate::error::Result;
use crate::state::content::extents;
use crate::state::content::file_map::SEGMENT;
use crate::store::rows::Rows;
use crate::store::secrets::framing_of;
use crate::tables;

/// Returns the extents that a `checkpoint` stores as `map`, with their present sources. Stops once it has over `limit`.
pub(super) fn resolve(
    checkpoint: &impl Rows,
    file: FileId,
    map: &[Extent],
    limit: usize,
) -> Result<Vec<Extent>> {
    let (mut resolved, mut segment) = (Vec::<Extent>::new(), Segment::default());
    for extent in map {
        let (first, mut at) = (resolved.len(), extent.file_offset);
        while at < extents::end(extent) && resolved.len() <= limit {
            if at >= segment.end {
                segment = Segment::first_from(checkpoint, file, at / SEGMENT)?;
            }
            let part = extents::clip(extent, at, segment.end);
            for piece in part.iter().flat_map(|part| segment.resolve(part)) {
                if !resolved[first..]
                    .last_mut()
                    .is_some_and(|last| last.try_merge(&piece))
                {
                    resolved.push(piece);
                }
            }
            at = segment.end;
        }
    }
    Ok(resolved)
}

/// The relocations that apply to one snapshot in one segment of a file.
#[derive(Default)]
struct Segment {
    /// Its end in the file.
    end: u64,
    /// By the block of their origin, the latest first.
    relocations: BTreeMap<BlockId, Vec<Relocation>>,
}

impl Segment {
    /// Loads the first segment with any rows, beginning at the number `from`.
    fn first_from(checkpoint: &impl Rows, file: FileId, from: u64) -> Result<Self> {
        let (snapshot, mut relocations) = (checkpoint.snapshot(), BTreeMap::<_, Vec<_>>::new());
        let later = RelocationKey::from_segment(file, from);
        let Some(first) = tables::RELOCATION.scan_keys(checkpoint, &later, 1)?.pop() else {
            return Ok(Self {
                end: u64::MAX,
                relocations,
            });
        };
        let keys = RelocationKey::of_segment(file, first.segment);
        let rows = tables::RELOCATION.scan_encoded(checkpoint, &keys, usize::MAX)?;
        for (_, row) in rows.iter().filter(|(key, _)| key.birth < snapshot) {
            for relocation in tables::RELOCATION.decode(row)?.relocations {
                if snapshot < relocation.until {
                    let origin = block_of(&relocation.origin.unwrap_or_default());
                    relocations.entry(origin).or_default().push(relocation);
                }
            }
        }
        for of_block in relocations.values_mut() {
            of_block.sort_by_key(|it| Reverse(it.index));
        }
        Ok(Self {
            end: (first.segment + 1) * SEGMENT,
            relocations,
        })
    }

    /// If the same bytes have left a block twice, the earlier move wins. The choice must never change, because surveys
    /// trim the copy that no snapshot reads.
    fn resolve(&self, extent: &Extent) -> Vec<Extent> {
        let mut map = vec![extent.clone()];
        let of_block =
            extents::in_block(extent).and_then(|(block, _)| self.relocations.get(&block));
        for moved in of_block
            .into_iter()
            .flatten()
            .filter_map(|it| follow(extent, it))
        {
            extents::overlay(&mut map, moved);
        }
        map
    }
}

/// Returns the part of `extent` that has the origin of `relocation`, with its target.
fn follow(extent: &Extent, relocation: &Relocation) -> Option<Extent> {
    let Relocation {
        file_offset,
        length,
        origin,
        target,
        ..
    } = clip(relocation, extent.file_offset, extents::end(extent))?;
    let Source::Block(old) = extents::clip(extent, file_offset, u64::MAX)?.source? else {
        return None;
    };
    let without_key = BlockSource {
        secret: old.secret.map(framing_of),
        ..old
    };
    if without_key.origin() != origin?.origin() {
        return None;
    }
    let target = target?;
    let secret = match target.secret {
        Some(new) if new.wrapped_by != 0 => Some(new),
        _ => old.secret.map(|it| it.moved(old.offset, target.offset)),
    };
    let source = Some(Source::Block(BlockSource { secret, ..target }));
    Some(Extent {
        file_offset,
        length,
        source,
    })
}

/// Returns the part of a relocation in `[from, to)` of its file.
fn clip(whole: &Relocation, from: u64, to: u64) -> Option<Relocation> {
    let start = whole.file_offset.max(from);
    let end = (whole.file_offset + whole.length).min(to);
    let advance = |source: BlockSource| source.advanced(start - whole.file_offset);
    (start < end).then(|| Relocation {
        file_offset: start,
        length: end - start,
        origin: whole.origin.map(advance),
        target: whole.target.map(advance),
        ..*whole
    })
}

fn block_of(source: &BlockSource) -> BlockId {
    BlockId::new(source.container, source.local)
}
