//! CopyRanges: gathers ranges of blocks in memory, and writes them as a new block, as a client would.
//!
//! The request names the hosts to connect to, so it needs a token that only the OM uses.

use std::ops::Range;

use bytes::Bytes;
use ozone_blockio::{MAX_COPY_BYTES, MAX_COPY_RANGES, MAX_COPY_SOURCES, write_block_with_window};
use ozone_proto::encryption::{Framing, Suite};
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    CopyRange, CopyRangesRequest, CopyRangesResponse, CopySource, Reencryption,
};
use ozone_telemetry::metric;

use super::Call;
use crate::chunk::MIN_WINDOW;
use crate::error::{OpError, OpResult};
use crate::ops::gather::{Gatherer, failed, location};
use crate::tokens::Access;
use crate::volume::run_blocking;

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
        .gather(&request.sources, ranges.clone(), &mut data)
        .await?;
    let reencrypted = !request.reencryptions.is_empty();
    if reencrypted {
        data = reencrypt(&dispatcher.gatherer, &request, &ranges, data.into()).await?;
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

/// Converts the `gathered` bytes to those of the new block. `ranges` come with their offsets in `gathered`.
async fn reencrypt(
    gatherer: &Gatherer,
    request: &CopyRangesRequest,
    ranges: &[(CopyRange, usize)],
    gathered: Bytes,
) -> OpResult<Vec<u8>> {
    let (changes, data) = (request.reencryptions.clone(), gathered.clone());
    let decrypted = run_blocking(move || decrypt(&data, &changes)).await?;
    let mut contents = Vec::with_capacity(decrypted.len());
    for (change, content) in request.reencryptions.iter().zip(decrypted) {
        let content = match content {
            Some(content) => content,
            None => {
                let (range, at) =
                    ranges[ranges.partition_point(|(_, at)| *at as u64 <= change.offset) - 1];
                let offset = range.offset + (change.offset - at as u64);
                let (source, secret) = (
                    &request.sources[range.source as usize],
                    change.old.moved(change.offset, offset),
                );
                gatherer
                    .find_authentic(source, secret, offset, change.length)
                    .await?
            }
        };
        contents.push((*change, content));
    }
    run_blocking(move || encrypt(&gathered, &contents)).await
}

/// Returns the gathered bytes that a change replaces.
fn replaced(change: &Reencryption) -> Range<usize> {
    let stored = Framing::of(Some(&change.old)).stored(change.offset, change.length);
    stored.start as usize..stored.end as usize
}

/// Returns the content of each change, or `None` if it fails authentication.
fn decrypt(gathered: &[u8], changes: &[Reencryption]) -> OpResult<Vec<Option<Bytes>>> {
    let mut end = 0;
    let content = |change: &Reencryption| {
        let range = replaced(change);
        let is_valid = range.start >= end
            && Framing::of(Some(&change.old)).holds(change.offset, change.length);
        end = range.end;
        let stored = gathered
            .get(range)
            .filter(|_| is_valid)
            .ok_or_else(invalid_change)?;
        Ok(change
            .old
            .decrypt(change.offset, change.length, stored.into()))
    };
    changes.iter().map(content).collect()
}

fn encrypt(gathered: &[u8], contents: &[(Reencryption, Bytes)]) -> OpResult<Vec<u8>> {
    let (mut block, mut copied) = (Vec::with_capacity(gathered.len()), 0);
    for run in
        contents.chunk_by(|(a, _), (b, _)| a.new == b.new && replaced(a).end == replaced(b).start)
    {
        let (first, last) = (&run[0].0, &run[run.len() - 1].0);
        block.extend_from_slice(&gathered[copied..replaced(first).start]);
        copied = replaced(last).end;
        // The OM has computed the same layout. A key has only one run, so no nonce repeats.
        let (new, length) = (first.new, run.iter().map(|(it, _)| it.length).sum());
        if Framing::of(Some(&new)).has_tags()
            && new != new.for_run(Suite::Authenticated, 0, block.len() as u64, length)
        {
            return Err(invalid_change());
        }
        new.encrypt(run.iter().map(|(_, content)| &content[..]), &mut block);
    }
    block.extend_from_slice(&gathered[copied..]);
    Ok(block)
}

fn invalid_change() -> OpError {
    OpError::malformed("a copy with an invalid range to encrypt")
}

/// Validates a request, and returns the length of its ranges.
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
