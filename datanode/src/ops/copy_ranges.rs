//! CopyRanges: gathers ranges of blocks in memory, and writes them as a new block, as a client would.
//!
//! The request names the hosts to connect to, so it needs a token that only the OM uses.

use ozone_blockio::{MAX_COPY_BYTES, MAX_COPY_RANGES, MAX_COPY_SOURCES, write_block_with_window};
use ozone_common::metric;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    CopyRange, CopyRangesRequest, CopyRangesResponse, CopySource, Reencryption, Result as Code,
};

use super::Call;
use crate::chunk::MIN_WINDOW;
use crate::error::{OpError, OpResult};
use crate::ops::gather::{failed, location};
use crate::tokens::Access;

pub(super) async fn run(call: &Call, request: CopyRangesRequest) -> OpResult<Response> {
    let (dispatcher, length) = (&*call.dispatcher, checked_length(&request)?);
    call.authorize_block(&request.block_id, Access::Copy)?;
    call.authorize_block(&request.block_id, Access::Write(length))?;
    for CopySource {
        block_id, token, ..
    } in &request.sources
    {
        dispatcher.tokens.check_block(
            Some(token),
            block_id.container_id,
            block_id.local_id,
            Access::Read,
        )?;
    }
    let _permit = dispatcher.copies.acquire().await;
    let (mut data, mut ranges, mut at) = (vec![0; length as usize], Vec::new(), 0);
    for range in &request.ranges {
        ranges.push((*range, at));
        at += range.length as usize;
    }
    dispatcher
        .gatherer
        .gather(&request.sources, ranges, &mut data)
        .await?;
    let reencrypted = !request.reencryptions.is_empty();
    if reencrypted {
        let changes = request.reencryptions;
        let done = ozone_kv::blocking(move || reencrypt(data, &changes)).await;
        data = done.map_err(|error| OpError::new(Code::IoException, error.to_string()))??;
    }
    let target = location(
        request.block_id,
        Some(request.pipeline),
        call.token.clone().unwrap_or_default(),
    );
    let written = write_block_with_window(
        dispatcher.gatherer.datanodes(),
        &target,
        data.into(),
        request.bytes_per_checksum,
    )
    .await;
    let bcsid = written.map_err(failed)?.bcsid;
    metrics::counter!(metric::DATANODE_COPIED_BYTES).increment(length);
    Ok(Response::CopyRanges(CopyRangesResponse {
        bcsid,
        reencrypted: Some(reencrypted),
    }))
}

fn reencrypt(mut data: Vec<u8>, changes: &[Reencryption]) -> OpResult<Vec<u8>> {
    let mut end = 0;
    for Reencryption {
        offset,
        length,
        old,
        new,
    } in changes
    {
        let is_ascending = *offset >= end;
        end = offset.saturating_add(*length);
        let part = data
            .get_mut(*offset as usize..end as usize)
            .filter(|_| is_ascending)
            .ok_or_else(|| OpError::malformed("a copy with an invalid range to encrypt"))?;
        old.apply(*offset, part);
        new.apply(*offset, part);
    }
    Ok(data)
}

/// Validates a request, and returns the length of the new block.
fn checked_length(request: &CopyRangesRequest) -> OpResult<u64> {
    let (ranges, sources) = (request.ranges.len(), request.sources.len());
    let length = request
        .ranges
        .iter()
        .map(|range| range.length)
        .fold(0, u64::saturating_add);
    if !(1..=MAX_COPY_BYTES).contains(&length)
        || ranges > MAX_COPY_RANGES
        || sources > MAX_COPY_SOURCES
    {
        return Err(OpError::malformed(format!(
            "a copy of {length} bytes in {ranges} ranges of {sources} blocks: \
             the limits are {MAX_COPY_BYTES}, {MAX_COPY_RANGES} and {MAX_COPY_SOURCES}"
        )));
    }
    let is_valid = |it: &CopyRange| {
        (it.source as usize) < sources && it.offset.checked_add(it.length).is_some()
    };
    if request.bytes_per_checksum < MIN_WINDOW || !request.ranges.iter().all(is_valid) {
        return Err(OpError::malformed(
            "a copy with an invalid range or checksum window",
        ));
    }
    Ok(length)
}
