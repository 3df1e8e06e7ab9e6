//! ReadBlock: streams a range of a block in pieces of whole checksum windows, which the client verifies.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::checksum::Checksums;
use ozone_common::metric;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    ChecksumData, ChecksumType, ReadBlockRequestProto, ReadBlockResponseProto, Result as Code,
};

use super::Call;
use crate::container::{Container, Piece, ReadPlan};
use crate::error::{OpError, OpResult};
use crate::io::Lane;
use crate::node::on_container;
use crate::tokens::Access;

/// Piece size in bytes, unless the request sets one.
const DEFAULT_PIECE_BYTES: u64 = 1 << 20;
const MIN_PIECE_BYTES: u64 = 64 << 10;
const MAX_PIECE_BYTES: u64 = 16 << 20;

pub(super) async fn run(call: &Call, request: ReadBlockRequestProto) -> OpResult<Response> {
    let block = request.block_id;
    let end = request
        .length
        .map_or(u64::MAX, |length| request.offset.saturating_add(length));
    let is_partial = call
        .authorize_block(&block, Access::ReadRange(request.offset, end))?
        .is_partial;
    let container = call.node.containers.get(call.container)?;
    let (local, bcsid) = (block.local_id, block.block_commit_sequence_id());
    let range = (request.offset, request.length);
    let piece = request
        .response_data_size
        .map_or(DEFAULT_PIECE_BYTES, u64::from)
        .clamp(MIN_PIECE_BYTES, MAX_PIECE_BYTES);
    let plan = on_container(&container, Lane::Read, move |container| {
        let row = container.readable_block(local, bcsid)?;
        container.plan_read(local, row, range, piece)
    })
    .await?;
    let reader = Reader {
        call,
        container,
        local,
        plan: Arc::new(plan),
        in_place: request.short_circuit() && !is_partial,
        only: is_partial.then_some(request.offset..end),
    };
    let Some(last) = reader.plan.len().checked_sub(1) else {
        return Ok(empty(request.offset));
    };
    for index in 0..last {
        let part = reader.response(index, false).await?;
        let volume = reader.container.volume();
        if volume.unless_failed(call.send_part(part)).await != Some(true) {
            volume.check_healthy()?;
            return Err(OpError::new(Code::IoException, "the client disconnected"));
        }
    }
    reader.response(last, true).await
}

struct Reader<'a> {
    call: &'a Call,
    container: Arc<Container>,
    local: i64,
    plan: Arc<ReadPlan>,
    in_place: bool,
    /// The requested bytes, if the token does not cover the rest of their checksum windows.
    only: Option<Range<u64>>,
}

impl Reader<'_> {
    /// Builds the response for a piece. A short-circuit reader gets only its position and checksums.
    async fn response(&self, index: usize, last: bool) -> OpResult<Response> {
        if !self.in_place {
            return Ok(response(self.piece(index).await?, last, None));
        }
        let plan = self.plan.clone();
        let prefetch = move |_: &Container| plan.prefetch(index);
        let (length, piece) = on_container(&self.container, Lane::Read, prefetch).await?;
        metrics::counter!(metric::DATANODE_SHORT_CIRCUIT_READ_BYTES).increment(length);
        self.call.node.traffic.count_read(length);
        Ok(response(piece, last, Some(length)))
    }

    async fn piece(&self, index: usize) -> OpResult<Piece> {
        let (plan, only) = (self.plan.clone(), self.only.clone());
        let read = on_container(&self.container, Lane::Read, move |container| {
            let piece = plan.read(container, index)?;
            match only {
                Some(range) => masked(piece, &range),
                None => Ok(piece),
            }
        })
        .await;
        match &read {
            Ok(piece) => {
                metrics::counter!(metric::DATANODE_READ_BYTES).increment(piece.data.len() as u64);
                self.call.node.traffic.count_read(piece.data.len() as u64);
            }
            Err(_) => self.check_for_damage(index).await?,
        }
        read
    }

    /// Verifies a chunk after a failed read, and triggers a repair if it is damaged.
    async fn check_for_damage(&self, index: usize) -> OpResult<()> {
        let Some(chunk) = self.plan.chunk(index).cloned() else {
            return Ok(());
        };
        let local = self.local;
        let check = move |container: &Container| container.check_chunk(local, &chunk);
        if !on_container(&self.container, Lane::Read, check).await? {
            self.call.node.containers.mark_changed(self.container.id());
            self.call.node.trigger_repair();
        }
        Ok(())
    }
}

/// Zeroes the bytes outside `range`, which may belong to other files. The client cannot verify the windows that change,
/// so that is done here.
fn masked(mut piece: Piece, range: &Range<u64>) -> OpResult<Piece> {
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
    if sums(&piece.data) != piece.checksums.checksums {
        return Err(OpError::new(
            Code::IoException,
            "the data does not match its checksums",
        ));
    }
    let mut data = vec![0; piece.data.len()];
    data[start..end].copy_from_slice(&piece.data[start..end]);
    piece.checksums.checksums = sums(&data);
    piece.data = data.into();
    Ok(piece)
}

fn response(piece: Piece, last: bool, short_circuit_length: Option<u64>) -> Response {
    Response::ReadBlock(ReadBlockResponseProto {
        checksum_data: piece.checksums,
        offset: piece.offset,
        data: piece.data,
        last: Some(last),
        short_circuit_length,
    })
}

fn empty(offset: u64) -> Response {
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
    )
}
