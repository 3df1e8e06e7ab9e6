//! ReadBlock: streams a range of a block in pieces of whole checksum windows, which the client verifies.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::checksum::Checksums;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    ChecksumData, ChecksumType, ReadBlockRequestProto, ReadBlockResponseProto, Result as Code,
};
use ozone_rpc::load::Work;
use ozone_telemetry::metric;

use super::Call;
use super::responses::disconnected;
use crate::container::{Container, Piece, ReadPlan, on_container};
use crate::error::{OpError, OpResult};
use crate::tokens::Access;
use crate::unit::Unit;
use crate::volume::Lane;

/// Piece size in bytes, unless the request sets one.
const DEFAULT_PIECE_BYTES: u64 = 1 << 20;
const MIN_PIECE_BYTES: u64 = 64 << 10;
const MAX_PIECE_BYTES: u64 = 16 << 20;
/// The bytes by which usual checksum windows extend a range. A read with larger ones reserves its memory again.
const WINDOW_MARGIN: u64 = 64 << 10;
/// For a longer range, new checksums would cost more than the rest of its windows takes to encrypt and send.
const MAX_CLIPPED_BYTES: u64 = 32 << 10;

pub(super) async fn run(call: &Call, request: ReadBlockRequestProto) -> OpResult<Response> {
    let block = request.block_id;
    let end = request
        .length
        .map_or(u64::MAX, |length| request.offset.saturating_add(length));
    // A token has logical offsets, which `unit_range` compares with those of a unit.
    let access = match block.replica_index() {
        0 => Access::ReadRange(request.offset, end),
        _ => Access::AsClient,
    };
    let readable = call.authorize_block(&block, access)?.readable;
    let is_partial = !readable.is_empty();
    let container = call.containers().holder_of(&block)?;
    let (local, bcsid) = (block.local_id, block.block_commit_sequence_id());
    let mut range = (request.offset, request.length);
    let piece = request
        .response_data_size
        .map_or(DEFAULT_PIECE_BYTES, u64::from)
        .clamp(MIN_PIECE_BYTES, MAX_PIECE_BYTES);
    let is_short = end - request.offset <= MAX_CLIPPED_BYTES;
    let delivery = if request.short_circuit() && !is_partial {
        Delivery::InPlace
    } else if request.may_clip() && (is_partial || is_short) {
        Delivery::Clipped(request.offset, end)
    } else if is_partial {
        Delivery::Masked(request.offset, end)
    } else {
        Delivery::Whole
    };
    let reserved = delivery.memory(piece.min(end - request.offset) + WINDOW_MARGIN);
    call.reserve(Some(container.volume()), reserved).await?;
    // Most reads have one piece, and so switch threads only once.
    let (plan, first, striped_length) = on_container(&container, Lane::Read, move |container| {
        let row = container.readable_block(local, bcsid)?;
        let mut striped_length = None;
        if let Some(unit) = container.unit()
            && (is_partial || (range.1.is_some() && end > row.size))
        {
            let length = container.stripes(local)?.map_or(0, |it| it.block_group_len);
            let stored = unit_range(unit, length, range.0..end, &readable)?;
            range = (stored.start, Some(stored.end - stored.start));
            striped_length = Some(length);
        }
        let plan = container.plan_read(local, row, range, piece)?;
        let fits = !plan.is_empty() && delivery.memory(plan.piece_len(0)) <= reserved;
        let first = fits.then(|| delivery.load(container, &plan, 0));
        Ok((Arc::new(plan), first, striped_length))
    })
    .await?;
    if plan.is_empty() {
        return Ok(empty(request.offset, striped_length));
    }
    let _plan_memory = call.responses.hold(container.volume(), plan.footprint())?;
    let reader = Reader {
        call,
        container,
        local,
        plan,
        delivery,
        striped_length,
    };
    let mut part = match first {
        Some(first) => reader.response(0, first).await?,
        None => reader.read(0).await?,
    };
    for index in 1..reader.plan.len() {
        let volume = reader.container.volume();
        if volume.unless_failed(call.send_part(part)).await != Some(true) {
            volume.check_healthy()?;
            return Err(disconnected());
        }
        part = reader.read(index).await?;
    }
    Ok(part)
}

/// Returns the stored part of `range`, which must lie in one stripe of a block of `length` bytes. Fails if it depends on
/// bytes outside `readable`: parity reveals the same offsets of all data units.
fn unit_range(
    unit: Unit,
    length: u64,
    range: Range<u64>,
    readable: &[Range<u64>],
) -> OpResult<Range<u64>> {
    let Unit { scheme, index } = unit;
    let stripe = range.start / scheme.cell();
    if stripe >= length.div_ceil(scheme.stripe_bytes()) || range.end > (stripe + 1) * scheme.cell()
    {
        let text = format!("bytes {range:?} of {unit} are not within one committed stripe");
        return Err(OpError::new(Code::BlockNotCommitted, text));
    }
    let is_granted = |source| {
        let start = scheme.block_offset(source, range.start);
        let end = length.min(start + (range.end - range.start));
        start >= end || readable.iter().any(|it| it.start <= start && end <= it.end)
    };
    let data_units = scheme.indexes().take(scheme.data());
    let mut sources = data_units.filter(|it| *it == index || scheme.is_parity(index));
    if !readable.is_empty() && !sources.all(is_granted) {
        let text = format!("bytes {range:?} of {unit} depend on data outside the block token");
        return Err(OpError::new(Code::CellNotGranted, text));
    }
    let stored = scheme.unit_length(index, length);
    Ok(range.start.min(stored)..range.end.min(stored))
}

/// The form in which the client receives a piece.
#[derive(Clone, Copy)]
enum Delivery {
    Whole,
    /// Only the bytes between two offsets.
    Clipped(u64, u64),
    /// The same with zeros in the rest of their checksum windows, which the token does not cover.
    Masked(u64, u64),
    /// Only the position and the checksums, for a short-circuit reader.
    InPlace,
}

/// A piece, and its length if the data stays in the block file.
type Loaded = (Piece, Option<u64>);

impl Delivery {
    /// Returns the memory that a piece of so many `bytes` takes.
    fn memory(self, bytes: u64) -> u64 {
        match self {
            Self::Whole | Self::Clipped(..) | Self::Masked(..) => bytes,
            Self::InPlace => 0,
        }
    }

    /// Blocking.
    fn load(self, container: &Container, plan: &ReadPlan, index: usize) -> OpResult<Loaded> {
        Ok(match self {
            Self::Whole => (plan.read(container, index)?, None),
            Self::Clipped(start, end) | Self::Masked(start, end) => {
                let is_padded = matches!(self, Self::Masked(..));
                (
                    cut(plan.read(container, index)?, &(start..end), is_padded)?,
                    None,
                )
            }
            Self::InPlace => {
                let (length, piece) = plan.prefetch(index)?;
                (piece, Some(length))
            }
        })
    }
}

struct Reader<'a> {
    call: &'a Call,
    container: Arc<Container>,
    local: i64,
    plan: Arc<ReadPlan>,
    delivery: Delivery,
    striped_length: Option<u64>,
}

impl Reader<'_> {
    /// Waits for the memory of a piece, and reads it.
    async fn read(&self, index: usize) -> OpResult<Response> {
        let (plan, delivery) = (self.plan.clone(), self.delivery);
        let bytes = delivery.memory(plan.piece_len(index));
        self.call
            .reserve(Some(self.container.volume()), bytes)
            .await?;
        let load = move |container: &Container| delivery.load(container, &plan, index);
        let loaded = on_container(&self.container, Lane::Read, load).await;
        self.response(index, loaded).await
    }

    /// Counts a piece, and builds its response.
    async fn response(&self, index: usize, loaded: OpResult<Loaded>) -> OpResult<Response> {
        if loaded.is_err() {
            self.check_for_damage(index).await?;
        }
        let (piece, in_place) = loaded?;
        // The disk has read whole windows, also for a clipped piece.
        let length = self.plan.piece_len(index);
        if in_place.is_some() {
            metrics::counter!(metric::DATANODE_SHORT_CIRCUIT_READ_BYTES).increment(length);
        } else {
            metrics::counter!(metric::DATANODE_READ_BYTES).increment(length);
        }
        self.call.count(Work::Read(length));
        let traffic = self.call.dispatcher.storage.traffic();
        traffic.count_on_disk(self.container.volume(), Work::Read(length));
        Ok(response(
            piece,
            index + 1 == self.plan.len(),
            in_place,
            self.striped_length,
        ))
    }

    /// Verifies a chunk after a failed read, and triggers a repair if it is damaged.
    async fn check_for_damage(&self, index: usize) -> OpResult<()> {
        let Some(chunk) = self.plan.chunk(index).cloned() else {
            return Ok(());
        };
        let local = self.local;
        let check = move |container: &Container| container.check_chunk(local, &chunk);
        if !on_container(&self.container, Lane::Read, check).await? {
            self.call
                .dispatcher
                .storage
                .report_damage(self.container.id());
        }
        Ok(())
    }
}

/// Removes or zeroes the bytes outside `range`, which may belong to other files. The client cannot verify the windows that
/// change. That is done here, after the new checksums are known, so that these never cover unverified bytes.
fn cut(mut piece: Piece, range: &Range<u64>, is_padded: bool) -> OpResult<Piece> {
    let within = |offset: u64| {
        offset
            .saturating_sub(piece.offset)
            .min(piece.data.len() as u64) as usize
    };
    let (start, end) = (within(range.start), within(range.end));
    if (start, end) == (0, piece.data.len()) {
        return Ok(piece);
    }
    let window = piece.checksums.bytes_per_checksum;
    let sums = |data: &[u8]| -> Vec<Bytes> {
        let sums = Checksums::compute(data, window).to_be_bytes();
        sums.iter().map(|sum| Bytes::copy_from_slice(sum)).collect()
    };
    let kept = if is_padded {
        let mut data = vec![0; piece.data.len()];
        data[start..end].copy_from_slice(&piece.data[start..end]);
        data.into()
    } else {
        piece.offset += start as u64;
        piece.data.slice(start..end)
    };
    let stored = std::mem::replace(&mut piece.checksums.checksums, sums(&kept));
    if sums(&piece.data) != stored {
        return Err(OpError::new(
            Code::ChecksumMismatch,
            "the data does not match its checksums",
        ));
    }
    piece.data = kept;
    Ok(piece)
}

fn response(
    piece: Piece,
    last: bool,
    short_circuit_length: Option<u64>,
    striped_length: Option<u64>,
) -> Response {
    Response::ReadBlock(ReadBlockResponseProto {
        checksum_data: piece.checksums,
        offset: piece.offset,
        data: piece.data,
        last: Some(last),
        short_circuit_length,
        striped_length,
    })
}

fn empty(offset: u64, striped_length: Option<u64>) -> Response {
    let checksums = ChecksumData {
        r#type: ChecksumType::Crc32c.into(),
        bytes_per_checksum: 0,
        checksums: Vec::new(),
    };
    response(
        Piece {
            offset,
            data: Bytes::new(),
            checksums,
        },
        true,
        None,
        striped_length,
    )
}

#[cfg(test)]
mod tests {
    use ozone_model::Scheme;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn read(number: u32, range: Range<u64>, readable: &[Range<u64>]) -> Result<Range<u64>, Code> {
        let unit = Unit::parse(Some(&Scheme::RS_3_2.into()), number).unwrap();
        unit_range(unit, 4 * MIB + 7, range, readable).map_err(|error| error.code)
    }

    #[test]
    fn a_cut_piece_has_only_its_range_and_never_new_checksums_of_damaged_data() {
        let sums = |data: &[u8]| {
            let sums = Checksums::compute(data, 4).to_be_bytes();
            Vec::from_iter(sums.iter().map(|sum| Bytes::copy_from_slice(sum)))
        };
        let piece = |data: &'static [u8]| Piece {
            offset: 100,
            data: data.into(),
            checksums: ChecksumData {
                r#type: ChecksumType::Crc32c.into(),
                bytes_per_checksum: 4,
                checksums: sums(b"abcdefgh"),
            },
        };
        for (is_padded, offset, data) in [(false, 101, &b"bcdef"[..]), (true, 100, b"\0bcdef\0\0")]
        {
            let kept = cut(piece(b"abcdefgh"), &(101..106), is_padded).unwrap();
            assert_eq!((kept.offset, &kept.data[..]), (offset, data));
            assert_eq!(kept.checksums.checksums, sums(data));
            let damaged = cut(piece(b"abXdefgh"), &(101..106), is_padded);
            assert_eq!(damaged.unwrap_err().code, Code::ChecksumMismatch);
        }
    }

    #[test]
    fn only_a_read_of_the_last_stripe_ends_with_the_unit() {
        assert_eq!(read(2, MIB..2 * MIB, &[]), Ok(MIB..MIB + 7));
        assert_eq!(read(3, MIB + 5..2 * MIB, &[]), Ok(MIB..MIB));
        assert_eq!(read(3, 2 * MIB..3 * MIB, &[]), Err(Code::BlockNotCommitted));
    }

    #[test]
    fn a_limited_token_reveals_neither_other_cells_nor_their_parity() {
        let token = [0..100, 3 * MIB..4 * MIB];
        let granted = |range: Range<u64>| {
            [1, 2, 3, 4, 5].map(|unit| read(unit, range.clone(), &token).is_ok())
        };
        assert_eq!(granted(0..100), [true, false, false, false, false]);
        assert_eq!(granted(0..101), [false; 5]);
        assert_eq!(granted(0..u64::MAX), [false; 5]);
        assert_eq!(granted(MIB + 6..2 * MIB), [true, false, true, false, false]);
        assert_eq!(granted(MIB + 7..2 * MIB), [true; 5]);
    }
}
